<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Guards the entry in which WordPress core caches all autoloaded options.
 *
 * Core rewrites the whole entry to change one option, so concurrent updates would undo each other.
 * An overwrite therefore succeeds only if the entry still has the revision that the request saw
 * before it changed the database. Otherwise the entry is deleted, and core reloads it.
 *
 * A miss leaves a lease in place of the entry, and the reloaded options are stored only if that
 * lease is still there. A delete revokes it, so rows that predate an update cannot be cached.
 */
final class AllOptions
{
    /** An entry is a lease, or a revision followed by the encoded options. */
    private const LEASE_PREFIX = "\0";
    private const LEASE_MS = 30_000;
    private const REVISION_BYTES = 16;

    /** @var array<array-key, string> the lease seen at the last miss, indexed by keyspace */
    private array $leases = [];

    /** @var array<array-key, string> the revision or lease seen at the last unforced read, by keyspace */
    private array $revisions = [];

    /** The entry that was last read or written. Only one is retained, because they are large. */
    private string $lastEntry = '';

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
        if (!$force) {
            $this->revisions[$cacheKey->keyspace->name] = self::revisionOf((string) $stored);
        }
        if (is_string($stored) && !self::isLease($stored)) {
            $this->lastEntry = $stored;
            return substr($stored, self::REVISION_BYTES);
        }
        // Without a lease, the bare prefix matches nothing and the next add fails.
        $this->leases[$cacheKey->keyspace->name] = is_string($stored) ? $stored : self::LEASE_PREFIX;
        return $stored === false ? false : null;
    }

    /** @return array<string, mixed> the kv.set parameters that add the entry, consuming the lease */
    public function buildAdd(CacheKey $cacheKey, string $encoded): array
    {
        $lease = $this->leases[$cacheKey->keyspace->name] ?? null;
        unset($this->leases[$cacheKey->keyspace->name]);
        return $lease === null
            ? ['value' => self::createEntry($encoded), 'nx' => true]
            : $this->buildSwap($cacheKey, $lease, $encoded);
    }

    /** @return array<string, mixed>|null the kv.set parameters; null if the entry must be deleted */
    public function buildOverwrite(CacheKey $cacheKey, string $encoded): ?array
    {
        return $this->lastEntry !== '' && $this->isUnchanged($cacheKey, $this->lastEntry)
            ? $this->buildSwap($cacheKey, $this->lastEntry, $encoded)
            : null;
    }

    /**
     * Assumes that the swap succeeds. If not, the new revision matches nothing.
     *
     * @return array{value: string, ifeq: string}
     */
    private function buildSwap(CacheKey $cacheKey, string $old, string $encoded): array
    {
        $this->lastEntry = self::createEntry($encoded);
        if ($this->isUnchanged($cacheKey, $old)) {
            $this->revisions[$cacheKey->keyspace->name] = self::revisionOf($this->lastEntry);
        }
        return ['value' => $this->lastEntry, 'ifeq' => $old];
    }

    private function isUnchanged(CacheKey $cacheKey, string $entry): bool
    {
        return self::revisionOf($entry) === ($this->revisions[$cacheKey->keyspace->name] ?? null);
    }

    private static function createEntry(string $encoded): string
    {
        return bin2hex(random_bytes(self::REVISION_BYTES / 2)) . $encoded;
    }

    private static function revisionOf(string $entry): string
    {
        return substr($entry, 0, self::REVISION_BYTES);
    }

    /**
     * @param array<string, mixed> $condition the kv.set precondition
     * @return string|null the entry's resulting value; null if it is missing or the request failed
     */
    private function placeLease(CacheKey $cacheKey, array $condition): ?string
    {
        $lease = self::LEASE_PREFIX . random_bytes(16);
        $params = ['value' => $lease, 'ttl_ms' => self::LEASE_MS, 'get' => true] + $condition;
        $response = $cacheKey->keyspace->send([['kv.set', $cacheKey, $params]])[0] ?? null;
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
