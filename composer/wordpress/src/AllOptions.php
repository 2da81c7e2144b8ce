<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Guards the entry in which WordPress core caches all autoloaded options.
 *
 * Core rewrites the whole entry to change one option, so concurrent updates would undo each other.
 * ObjectCache therefore turns an overwrite into a delete, and core reloads it from the database.
 *
 * A miss leaves a lease in place of the entry, and the reloaded options are stored only if that
 * lease is still there. A delete revokes it, so rows that predate an update cannot be cached.
 */
final class AllOptions
{
    /** No encoded value starts with this byte. */
    private const LEASE_PREFIX = "\0";
    private const LEASE_MS = 30_000;

    /** @var array<array-key, string> the lease seen at the last miss, indexed by keyspace */
    private array $leases = [];

    public static function matches(CacheKey $cacheKey): bool
    {
        return $cacheKey->group === 'options' && $cacheKey->key === 'alloptions';
    }

    /**
     * @param bool $force revoke an existing lease instead of sharing it. Core forces a read after
     *     it has changed the database, and the lease's other holders may have read it before that
     * @return string|false|null the encoded options; null on a miss; false if the request failed
     */
    public function read(CacheKey $cacheKey, bool $force): string|false|null
    {
        $stored = ($cacheKey->keyspace->read($cacheKey->group, [$cacheKey->key]) ?? [false])[0];
        $stored ??= $this->placeLease($cacheKey, ['nx' => true]);
        if ($force && self::isLease($stored)) {
            $stored = $this->placeLease($cacheKey, ['ifeq' => $stored]);
        }
        if (is_string($stored) && !self::isLease($stored)) {
            return $stored;
        }
        // Without a lease, the bare prefix matches nothing and the next add fails.
        $this->leases[$cacheKey->keyspace->name] = is_string($stored) ? $stored : self::LEASE_PREFIX;
        return $stored === false ? false : null;
    }

    /** @return array{ifeq: string}|array{nx: true} the kv.set condition for adding the entry */
    public function consumeLease(CacheKey $cacheKey): array
    {
        $lease = $this->leases[$cacheKey->keyspace->name] ?? null;
        unset($this->leases[$cacheKey->keyspace->name]);
        return $lease === null ? ['nx' => true] : ['ifeq' => $lease];
    }

    /**
     * @param array<string, mixed> $condition the kv.set precondition
     * @return string|null the entry's resulting value; null if it is missing or the request failed
     */
    private function placeLease(CacheKey $cacheKey, array $condition): ?string
    {
        $lease = self::LEASE_PREFIX . random_bytes(16);
        $params = ['value' => $lease, 'ttl_ms' => self::LEASE_MS, 'get' => true] + $condition;
        $response = $cacheKey->keyspace->send([['kv.set', $cacheKey, $params]], false)[0] ?? null;
        if (!is_array($response)) {
            return null;
        }
        [$isPlaced, $previous] = $response;
        return $isPlaced ? $lease : $previous;
    }

    private static function isLease(mixed $stored): bool
    {
        return is_string($stored) && str_starts_with($stored, self::LEASE_PREFIX);
    }
}
