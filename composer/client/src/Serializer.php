<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Converts between PHP values and stored strings. Integers are stored in decimal so that incr()
 * works on them. Everything else uses serialize(), whose output never looks like a number.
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
        return is_int($value) ? (string) $value : serialize($value);
    }

    /** @throws \UnexpectedValueException if $stored is not a valid serialized value */
    public function unserialize(string $stored): mixed
    {
        if (\is_numeric($stored) && (string) (int) $stored === $stored) {
            return (int) $stored;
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
