<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Converts between PHP values and stored strings. The three formats are distinguishable:
 *
 * - Integers are stored in decimal so that incr() works on them.
 * - The output of serialize() has ":" or ";" as its second byte.
 * - Strings that resemble neither are stored as they are, so that a read does not copy them again.
 *
 * A result is never empty and never starts with a byte below 9, so callers can use those as markers.
 */
final class Serializer
{
    /**
     * @param bool|list<class-string> $allowedClasses the allowed_classes option of unserialize()
     */
    public function __construct(private readonly bool|array $allowedClasses = true)
    {
    }

    public function serialize(mixed $value): string
    {
        $isVerbatim = is_string($value) && !is_numeric($value) && preg_match('/^[^\x00-\x08][^:;]/', $value) === 1;
        return is_int($value) || $isVerbatim ? (string) $value : serialize($value);
    }

    /** @throws \UnexpectedValueException if $stored is not a valid serialized value */
    public function unserialize(string $stored): mixed
    {
        $secondByte = $stored[1] ?? '';
        if ($secondByte !== ':' && $secondByte !== ';' && $stored !== '') {
            $integer = (int) $stored;
            return (string) $integer === $stored ? $integer : $stored;
        }
        $value = $this->allowedClasses === true
            ? @\unserialize($stored)
            : @\unserialize($stored, ['allowed_classes' => $this->allowedClasses]);
        if ($value === false && $stored !== 'b:0;') {
            throw new \UnexpectedValueException('failed to unserialize the stored value');
        }
        return $value;
    }
}
