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
    public const KEY = 'alloptions';

    /** An entry is a lease, or a revision followed by the encoded options. */
    private const LEASE_PREFIX = "\0";
    private const LEASE_MS = 30_000;
    private const REVISION_BYTES = 16;

    /** @var array<array-key, string> the lease seen at the last miss, by site */
    private array $leases = [];

    /** @var array<array-key, string> the revision or lease seen at the last unforced read, by site */
    private array $revisions = [];

    /** The entry that was last read or written. Only one is retained, because they are large. */
    private string $lastEntry = '';

    /**
     * @param bool $force revoke an existing lease instead of sharing it. Core forces a read after
     *     it has changed the database, and the lease's other holders may have read it before that
     * @return string|false|null the encoded options; null on a miss; false if the request failed
     */
    public function read(Keyspace $keyspace, bool $force): string|false|null
    {
        $stored = $keyspace->read([self::KEY])[0];
        $stored ??= $this->placeLease($keyspace, ['nx' => true]);
        if ($force && self::isLease($stored)) {
            $stored = $this->placeLease($keyspace, ['ifeq' => $stored]);
        }
        if (!$force) {
            $this->revisions[$keyspace->site] = self::revisionOf((string) $stored);
        }
        if (is_string($stored) && !self::isLease($stored)) {
            $this->lastEntry = $stored;
            return substr($stored, self::REVISION_BYTES);
        }
        // Without a lease, the bare prefix matches nothing and the next add fails.
        $this->leases[$keyspace->site] = is_string($stored) ? $stored : self::LEASE_PREFIX;
        return $stored === false ? false : null;
    }

    /** @return array<string, mixed> the kv.set parameters that add the entry, consuming the lease */
    public function buildAdd(Keyspace $keyspace, string $encoded): array
    {
        $lease = $this->leases[$keyspace->site] ?? null;
        unset($this->leases[$keyspace->site]);
        return $lease === null
            ? ['value' => self::createEntry($encoded), 'nx' => true]
            : $this->buildSwap($keyspace, $lease, $encoded);
    }

    /**
     * Prevents the overwrite if it adds an option. Should another request delete that option first, core
     * leaves the entry as it is, so its revision would not reveal the race.
     *
     * @param array<array-key, mixed> $old
     * @param array<array-key, mixed> $new
     */
    public function noteUpdate(Keyspace $keyspace, array $old, array $new): void
    {
        if (array_diff_key($new, $old) !== []) {
            unset($this->revisions[$keyspace->site]);
        }
    }

    /** @return array<string, mixed>|null the kv.set parameters; null if the entry must be deleted */
    public function buildOverwrite(Keyspace $keyspace, string $encoded): ?array
    {
        return $this->lastEntry !== '' && $this->isUnchanged($keyspace, $this->lastEntry)
            ? $this->buildSwap($keyspace, $this->lastEntry, $encoded)
            : null;
    }

    /**
     * Assumes that the swap succeeds. If not, the new revision matches nothing.
     *
     * @return array{value: string, ifeq: string}
     */
    private function buildSwap(Keyspace $keyspace, string $old, string $encoded): array
    {
        $this->lastEntry = self::createEntry($encoded);
        if ($this->isUnchanged($keyspace, $old)) {
            $this->revisions[$keyspace->site] = self::revisionOf($this->lastEntry);
        }
        return ['value' => $this->lastEntry, 'ifeq' => $old];
    }

    private function isUnchanged(Keyspace $keyspace, string $entry): bool
    {
        return self::revisionOf($entry) === ($this->revisions[$keyspace->site] ?? null);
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
    private function placeLease(Keyspace $keyspace, array $condition): ?string
    {
        $lease = self::LEASE_PREFIX . random_bytes(16);
        $params = ['value' => $lease, 'ttl_ms' => self::LEASE_MS, 'get' => true] + $condition;
        $response = $keyspace->call('kv.set', self::KEY, $params);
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
