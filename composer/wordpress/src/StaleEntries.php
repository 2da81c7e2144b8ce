<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * The entries that may disagree with the database once a transaction has ended.
 */
final class StaleEntries
{
    /**
     * @param array<array-key, array<array-key, array<array-key, mixed>>> $keys indexed by site, group and key
     * @param list<string|null> $flushes whole groups, with null for the whole cache
     */
    public function __construct(public readonly array $keys, public readonly array $flushes)
    {
    }
}
