<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Computes a session's label from its attributes, by the same rules as the extension.
 *
 * @internal
 */
final class SessionLabel
{
    /**
     * Returns the label at a key path, or an empty string if there is none.
     *
     * @param array<mixed> $attributes
     * @param string $keyPath array keys or property names, separated by dots. A backslash escapes
     *     the next character
     */
    public static function find(array $attributes, string $keyPath): string
    {
        $value = $attributes;
        foreach (preg_split('/\\\\.(*SKIP)(*FAIL)|\./s', $keyPath) as $key) {
            $value = self::findChild($value, preg_replace('/\\\\(.)/s', '$1', $key));
        }
        return self::of($value);
    }

    /** Returns the label for a user ID, which is empty unless it is a non-zero string or integer. */
    public static function of(mixed $userId): string
    {
        return (is_string($userId) || is_int($userId)) && $userId ? (string) $userId : '';
    }

    /** Returns an array element, or a property of any visibility. */
    private static function findChild(mixed $parent, string $key): mixed
    {
        if (is_array($parent)) {
            return $parent[$key] ?? null;
        }
        if (!is_object($parent)) {
            return null;
        }
        foreach (get_mangled_object_vars($parent) as $name => $value) {
            if ($name === $key || str_ends_with((string) $name, "\0$key")) {
                return $value;
            }
        }
        return null;
    }
}
