<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Tracking;

use Illuminate\Support\Str;

/**
 * Works with paths in Laravel's dot notation, and with the patterns of merge keys.
 *
 * @internal
 */
final class KeyPath
{
    /** @param list<string> $others */
    public static function overlapsAny(string $path, array $others): bool
    {
        foreach ($others as $other) {
            if (str_starts_with("$path.", "$other.") || str_starts_with("$other.", "$path.")) {
                return true;
            }
        }
        return false;
    }

    /** @return list<string> such as "a" and "a.b" for "a.b.c" */
    public static function listParents(string $path): array
    {
        $keys = explode('.', $path);
        $parents = [];
        for ($length = 1; $length < count($keys); $length++) {
            $parents[] = implode('.', array_slice($keys, 0, $length));
        }
        return $parents;
    }

    /**
     * Compares the values at a path, or the objects into which it leads.
     *
     * @param array<mixed> $a
     * @param array<mixed> $b
     */
    public static function isEqualIn(string $path, array $a, array $b): bool
    {
        return serialize(self::find($path, $a)) === serialize(self::find($path, $b));
    }

    /**
     * Reports whether a path is at or below one that a pattern matches.
     *
     * @param list<string> $patterns
     */
    public static function isCovered(string $path, array $patterns): bool
    {
        $keys = explode('.', $path);
        foreach ($keys as $key) {
            $patterns = self::descend($patterns, $key);
            if (in_array('', $patterns, true)) {
                return true;
            }
        }
        return false;
    }

    /**
     * Removes what the patterns match, and the parents that have nothing else.
     *
     * @param array<mixed> $values
     * @param list<string> $patterns
     * @return array<mixed>
     */
    public static function omit(array $values, array $patterns): array
    {
        $rest = [];
        foreach ($values as $key => $value) {
            $below = self::descend($patterns, (string) $key);
            if (in_array('', $below, true)) {
                continue;
            }
            $isParent = $below !== [] && is_array($value);
            $kept = $isParent ? self::omit($value, $below) : $value;
            if (!$isParent || $kept !== []) {
                $rest[$key] = $kept;
            }
        }
        return $rest;
    }

    /**
     * @param list<string> $patterns
     * @return list<string> the remainders of the patterns that begin with the key; empty strings for those that end there
     */
    private static function descend(array $patterns, string $key): array
    {
        $remainders = [];
        foreach ($patterns as $pattern) {
            $parts = explode('.', $pattern, 2);
            if (Str::is($parts[0], $key)) {
                $remainders[] = $parts[1] ?? '';
            }
        }
        return $remainders;
    }

    /**
     * @param array<mixed> $attributes
     * @return list<mixed> the value, or nothing if it is missing
     */
    private static function find(string $path, array $attributes): array
    {
        if ($path === Usage::EVERYTHING) {
            ksort($attributes, SORT_STRING);
            return [$attributes];
        }
        $value = $attributes;
        foreach (array_key_exists($path, $attributes) ? [$path] : explode('.', $path) as $key) {
            if (!is_array($value)) {
                break;
            }
            if (!array_key_exists($key, $value)) {
                return [];
            }
            $value = $value[$key];
        }
        return [$value];
    }
}
