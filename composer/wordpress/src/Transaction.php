<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * What one database transaction has done to the cache.
 *
 * Until the commit, other requests read the old rows, and cache them again. So what was deleted must be
 * deleted once more. What was stored is wrong only after a rollback. A killed process cannot delete
 * that, so known copies are withheld from the daemon. Other entries are not, because they may be Locks
 * after all. Those that are known to be locks are left alone.
 */
final class Transaction
{
    /** About a megabyte. The groups of further keys are flushed instead. */
    private const MAX_KEYS = 10_000;

    /** As in Fills. */
    public readonly int $startedAt;

    /** @var array<array-key, array<array-key, array<array-key, true>>> by site, group and key */
    private array $deleted = [];

    /** @var array<array-key, array<array-key, array<array-key, int>>> likewise, how many savepoints preceded the last store */
    private array $stored = [];

    /** @var array<array-key, true> */
    private array $flushedGroups = [];
    private bool $flushesAll = false;
    private int $keyCount = 0;

    /** @var array<array-key, int> by name, the position of each savepoint, from 1 */
    private array $savepoints = [];
    private int $savepointCount = 0;

    /** A transaction that only reads leaves nothing stale, however it ends. */
    private bool $hasChangedRows = false;

    public function __construct(private readonly Locks $locks)
    {
        $this->startedAt = Fills::now();
    }

    public function noteRowChange(): void
    {
        $this->hasChangedRows = true;
    }

    /** @param list<array-key> $keys */
    public function noteDeletes(Keyspace $keyspace, array $keys): void
    {
        foreach ($keys as $key) {
            if ($this->admitKey($keyspace, $key)) {
                $this->deleted[$keyspace->site][$keyspace->group][$key] = true;
            }
        }
    }

    public function noteWrite(Keyspace $keyspace, int|string $key, WriteMode $mode, WriteOutcome $outcome): void
    {
        if ($mode !== WriteMode::Add && ($outcome !== WriteOutcome::Stored || Fills::isVersionKey($key))) {
            $this->noteDeletes($keyspace, [$key]);
        } elseif ($outcome !== WriteOutcome::Declined && $this->admitKey($keyspace, $key)) {
            $this->stored[$keyspace->site][$keyspace->group][$key] = $this->savepointCount;
        }
    }

    /** Checks whether the key's value must stay in the local cache, because it may be uncommitted. */
    public function withholds(Keyspace $keyspace, int|string $key): bool
    {
        return $this->hasChangedRows && Fills::isKnownCopy($keyspace, $key);
    }

    /** Checks whether the daemon can only have another request's copy of what this transaction has changed. */
    public function hasOutdated(Keyspace $keyspace, int|string $key): bool
    {
        $isInvalidated = $this->flushesAll || isset($this->flushedGroups[$keyspace->group]) || isset($this->deleted[$keyspace->site][$keyspace->group][$key]);
        return $isInvalidated && $this->withholds($keyspace, $key);
    }

    /** @param string|null $group null for the whole cache */
    public function noteFlush(?string $group): void
    {
        if ($group === null || count($this->flushedGroups) >= self::MAX_KEYS) {
            $this->flushesAll = true;
        } elseif (!in_array($group, Keyspace::TRANSIENT_GROUPS, true)) {
            $this->flushedGroups[$group] = true;
        }
    }

    public function noteSavepoint(string $name): void
    {
        $this->savepoints[$name] = ++$this->savepointCount;
    }

    public function releaseSavepoint(string $name): void
    {
        unset($this->savepoints[$name]);
    }

    /**
     * Counts what was stored since a savepoint as deleted, and returns the entries that the caller must delete.
     *
     * @param string|null $savepoint null for the start of the transaction
     */
    public function rollBack(?string $savepoint = null): ?StaleEntries
    {
        $position = $savepoint === null ? 0 : $this->savepoints[$savepoint] ?? 0;
        $undone = [];
        foreach ($this->hasChangedRows ? $this->stored : [] as $site => $groups) {
            foreach ($groups as $group => $keys) {
                $undone[$site][$group] = array_fill_keys(array_keys(array_filter($keys, static fn (int $count) => $count >= $position)), true);
                $this->stored[$site][$group] = array_diff_key($keys, $undone[$site][$group]);
            }
        }
        $this->deleted = array_replace_recursive($this->deleted, $undone);
        return $this->listStale();
    }

    /** Returns the entries that a commit outdates, or null if there is none. */
    public function listStale(): ?StaleEntries
    {
        return match (true) {
            !$this->hasChangedRows => null,
            $this->flushesAll => new StaleEntries([], [null]),
            default => new StaleEntries($this->deleted, array_map('strval', array_keys($this->flushedGroups))),
        };
    }

    /** Returns whether the key is to be remembered. */
    private function admitKey(Keyspace $keyspace, int|string $key): bool
    {
        if ($this->locks->has($keyspace, $key)) {
            unset($this->deleted[$keyspace->site][$keyspace->group][$key], $this->stored[$keyspace->site][$keyspace->group][$key]);
            return false;
        }
        $isKnown = isset($this->deleted[$keyspace->site][$keyspace->group][$key]) || isset($this->stored[$keyspace->site][$keyspace->group][$key]);
        if (!$isKnown && ++$this->keyCount > self::MAX_KEYS) {
            $this->noteFlush($keyspace->group);
            return false;
        }
        return true;
    }
}
