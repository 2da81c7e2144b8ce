<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Tells locks from copies of the database, and remembers the keys that this request has used as locks.
 *
 * Here, a lock is any entry that exists only in the cache, so also a counter or a transient. Deleting
 * or refusing a copy costs a miss, but gives a lock a second holder. The cache API does not say which
 * is which, so a plugin's entry is judged by how it is written.
 */
final class Locks
{
    /** Beyond it, the older half is forgotten. */
    private const MAX_KEYS = 10_000;

    /** @var array<int, true> by the hash of each key */
    private array $keys = [];

    /** @param int|null $missedAt as returned by Fills::consumeMiss() */
    public static function isLockWrite(Keyspace $keyspace, int|string $key, mixed $value, WriteMode $mode, Ttl $ttl, ?int $missedAt): bool
    {
        $isAdd = $mode === WriteMode::Add;
        if ($keyspace->holdsTransients() || ($isAdd && $ttl->isExplicit)) {
            return true;
        }
        $looksLikeLock = match (true) {
            $isAdd && $missedAt === null => !is_object($value),
            !is_scalar($value) => false,
            $ttl->isExplicit => true,
            // A copy is read from the database after its miss.
            default => $missedAt !== null && !WriteWatcher::hasQueriedSince($missedAt),
        };
        return $looksLikeLock && !Fills::isKnownCopy($keyspace, $key);
    }

    public function add(Keyspace $keyspace, int|string $key): void
    {
        if (count($this->keys) >= self::MAX_KEYS) {
            $this->keys = array_slice($this->keys, self::MAX_KEYS >> 1, preserve_keys: true);
        }
        $this->keys[$keyspace->hashKey($key)] = true;
    }

    public function has(Keyspace $keyspace, int|string $key): bool
    {
        return $keyspace->holdsTransients() || isset($this->keys[$keyspace->hashKey($key)]);
    }
}
