<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Cache;

/**
 * Serializes successfully, but throws when it is unserialized.
 */
final class ThrowsOnUnserialize
{
    public function __serialize(): array
    {
        return [];
    }

    public function __unserialize(array $data): void
    {
        throw new \DomainException('unserialize failed');
    }
}
