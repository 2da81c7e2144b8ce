<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * The fully qualified key of a cache entry. As in WordPress core, 1 and "1" are the same key.
 */
final class CacheKey
{
    public readonly string $key;

    public function __construct(
        public readonly Keyspace $keyspace,
        public readonly string $group,
        string|int $key,
    ) {
        $this->key = (string) $key;
    }
}
