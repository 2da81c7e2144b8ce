<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Client;
use Coatcheck\Client\Transport\Protocol;
use Coatcheck\Exception as CoatcheckException;

/**
 * The daemon's entries of one group, for one site or for the whole network.
 *
 * Each group is a bucket that all sites share, and a key starts with its site. Parameters named
 * $local are the group's entries in the local cache.
 */
class Keyspace
{
    /** The site of global groups, and of all groups on a single site. */
    public const SHARED = 'all';

    public const TRANSIENT_GROUPS = ['transient', 'site-transient'];

    /** The response to a fill that was not stored. */
    private const OUTDATED = 'outdated';

    /** Longer keys are hashed. */
    private const MAX_KEY_BYTES = 512;

    /** @param string $site a site ID, or SHARED */
    public function __construct(
        public readonly string $site,
        public readonly string $group,
        private readonly Connection $connection,
        private readonly Codec $codec,
        private readonly Fills $fills,
    ) {
    }

    /**
     * @param non-empty-list<array-key> $keys distinct keys
     * @param bool $force whether the caller bypasses its local cache
     * @param array<array-key, mixed> $local
     * @return array<array-key, array{mixed}|null> by key, the wrapped value, or null on a miss. A
     *     failed read is omitted
     */
    public function load(array $keys, bool $force, array $local): array
    {
        $values = $this->decode(array_combine($keys, $this->read($keys)));
        foreach ($keys as $key) {
            if (!isset($values[$key])) {
                $this->fills->noteMiss($this, $key);
            }
        }
        return $values;
    }

    /**
     * @param array<array-key, mixed> $values
     * @param array<array-key, mixed> $local
     * @return array<array-key, WriteOutcome>
     */
    public function write(WriteMode $mode, array $values, Ttl $ttl, array $local): array
    {
        $outcomes = $mode === WriteMode::Add ? $this->declineStillCached(array_keys(array_intersect_key($values, $local))) : [];
        $transactions = WriteWatcher::current()?->transactions;
        $calls = [];
        foreach (array_diff_key($values, $outcomes) as $key => $value) {
            $missedAt = $this->fills->consumeMiss($this, $key);
            $isLock = Locks::isLockWrite($this, $key, $value, $mode, $ttl, $missedAt);
            if ($isLock) {
                $transactions?->locks->add($this, $key);
            }
            if ($this->isTransientOfOtherStore()) {
                $outcomes[$key] = WriteOutcome::Failed;
                // Every read misses here, so a write after one is taken for a refill, which outdates nothing.
                if ($missedAt === null) {
                    $this->connection->flush($this->group);
                }
            } elseif (!$isLock && $this->isWithheld($key)) {
                if ($mode === WriteMode::Add) {
                    $outcomes[$key] = WriteOutcome::Local;
                } else {
                    $this->noteInvalidations([$key]);
                    $calls[$key] = ['kv.del', []];
                }
            } else {
                $encoded = $this->codec->encode($value);
                $readAfter = $isLock ? null : $this->fills->findReadTime($this, $key, $mode, $missedAt);
                // A value that cannot be serialized stays local, and invalidates the one that it overwrites.
                $calls[$key] = $encoded === null
                    ? [$mode === WriteMode::Add ? 'kv.exists' : 'kv.del', []]
                    : $this->buildSet($mode, $key, $encoded, $ttl, $readAfter);
            }
        }
        $responses = $this->overwrite($calls) ?? $this->send($calls);
        foreach (array_keys($calls) as $key) {
            $outcomes[$key] = $this->finishWrite($mode, $key, $responses[$key] ?? null);
        }
        foreach ($outcomes as $key => $outcome) {
            $transactions?->open()?->noteWrite($this, $key, $mode, $outcome);
        }
        return $outcomes;
    }

    /**
     * Deletes keys in one kv.mdel if possible. Should that be rejected, they are sent separately.
     *
     * @param list<array-key> $keys distinct keys
     * @return array<array-key, bool>|null whether each existed, or null without a daemon
     */
    public function delete(array $keys): ?array
    {
        if ($keys !== [] && $this->isTransientOfOtherStore()) {
            return array_fill_keys($keys, $this->connection->flush($this->group));
        }
        $this->recognizeLocks($keys);
        $this->noteInvalidations($keys);
        if (count($keys) > 1 && count($keys) <= Client::MAX_KEYS) {
            $response = $this->connection->send([['kv.mdel', $this->locateAll($keys)]])[0] ?? null;
            if (is_array($response)) {
                return array_combine($keys, $response);
            }
        }
        $responses = $this->send(array_fill_keys($keys, ['kv.del', []]));
        return $responses === null ? null : array_map(static fn (mixed $response) => $response === 1, $responses);
    }

    /**
     * @return int|float|false|null the new value; false if the key does not exist, or if a restart
     *     has left the outcome unknown; null if the daemon is unavailable
     */
    public function increment(int|string $key, int $offset): int|float|false|null
    {
        $transactions = WriteWatcher::current()?->transactions;
        // Events and the holders of a semaphore are counted up. Only what is counted down may be a copy, such as a stock.
        if ($offset >= 0 && !Fills::isKnownCopy($this, $key)) {
            $transactions?->locks->add($this, $key);
        } else {
            $this->recognizeLocks([$key]);
            $transactions?->open()?->noteWrite($this, $key, WriteMode::Set, WriteOutcome::Stored);
        }
        $responses = $this->send([$key => ['kv.incr_by', ['delta' => $offset, 'missing' => 'fail', 'floor' => 0]]], isIdempotent: false);
        if ($responses === null || !$responses[$key] instanceof CoatcheckException) {
            return $responses === null ? null : $responses[$key] ?? false;
        }
        if ($responses[$key]->isOutcomeUnknown()) {
            return false;
        }
        // The daemon increments only integers. Fall back to compare-and-swap for other types.
        do {
            [$raw] = $this->read([$key]);
            $value = is_string($raw) ? $this->codec->decode($raw) : null;
            if ($value === null) {
                return $this->connection->isAvailable() ? false : null;
            }
            $new = self::sum($value[0], $offset);
            $params = ['value' => (string) $this->codec->encode($new), 'ifeq' => $raw, 'keepttl' => true];
            $isSet = $this->send([$key => ['kv.set', $params]], isIdempotent: false)[$key] ?? null;
        } while ($isSet === false);
        return match ($isSet) {
            true => $new,
            null => null,
            default => false,
        };
    }

    public function holdsTransients(): bool
    {
        return in_array($this->group, self::TRANSIENT_GROUPS, true);
    }

    public function hashKey(int|string $key): int
    {
        /** @var int */
        return unpack(PHP_INT_SIZE === 8 ? 'q' : 'l', hash('xxh3', "$this->site\0$this->group\0$key", binary: true))[1];
    }

    /** Adds like WordPress core: non-numeric values count as 0, and the result is clamped at 0. */
    public static function sum(mixed $value, int $offset): int|float
    {
        $sum = (is_numeric($value) ? $value : 0) + $offset;
        return $sum < 0 ? 0 : $sum;
    }

    /**
     * Reads encoded entries with plain gets, which the near cache can serve.
     *
     * @param non-empty-list<array-key> $keys
     * @return non-empty-list<string|false|null> with null for a miss, and false for a failed read
     */
    public function read(array $keys): array
    {
        /** @var non-empty-list<string|false|null> */
        return $this->connection->read($this->group, array_map($this->buildStorageKey(...), $keys)) ?? array_fill(0, count($keys), false);
    }

    /**
     * @param array<string, mixed> $params
     * @return mixed the response, or the exception that has rejected the call; null without a daemon
     */
    public function call(string $method, int|string $key, array $params = []): mixed
    {
        return $this->send([$key => [$method, $params]])[$key] ?? null;
    }

    /**
     * @param non-empty-list<array-key> $keys
     * @return list<array{string, array<string, mixed>}> calls for Connection::send()
     */
    public function buildDeletes(array $keys): array
    {
        return array_map(fn (array $chunk) => ['kv.del', $this->locateAll($chunk)], array_chunk($keys, Client::MAX_KEYS));
    }

    /**
     * @param array<array-key, string|false|null> $entries by key, as read() returns them
     * @return array<array-key, array{mixed}|null> as returned by load()
     */
    protected function decode(array $entries): array
    {
        $values = [];
        foreach ($entries as $key => $raw) {
            if ($raw === false) {
                continue;
            }
            $values[$key] = $raw === null ? null : $this->codec->decode($raw);
            if ($raw !== null && $values[$key] === null) {
                $this->deleteCorrupt($key, $raw);
            }
        }
        return $values;
    }

    /** A corrupt entry would block every add. */
    protected function deleteCorrupt(int|string $key, string $raw): void
    {
        $this->call('kv.del_if_eq', $key, ['value' => $raw]);
    }

    /**
     * Declines the adds of keys that the daemon holds. Core adds such keys again on every page, and a
     * read can reject them without leaving the host.
     *
     * @param list<array-key> $keys those that the local cache holds
     * @return array<array-key, WriteOutcome>
     */
    protected function declineStillCached(array $keys): array
    {
        $cached = $keys === [] ? [] : array_filter(array_combine($keys, $this->read($keys)), 'is_string');
        return array_fill_keys(array_keys($cached), WriteOutcome::Declined);
    }

    /**
     * @param int|null $readAfter as returned by Fills::findReadTime()
     * @return array{string, array<string, mixed>} the method and its parameters
     */
    protected function buildSet(WriteMode $mode, int|string $key, string $encoded, Ttl $ttl, ?int $readAfter): array
    {
        $params = ['value' => $encoded] + $ttl->toParams() + $mode->toParams();
        if ($readAfter !== null && $this->connection->supports(Protocol::SINCE_0_3)) {
            $params['read_after_us'] = $readAfter;
        }
        return ['kv.set', $params];
    }

    /** @param list<array-key> $keys entries that an open transaction must delete again at its end */
    protected function noteInvalidations(array $keys): void
    {
        WriteWatcher::current()?->transactions->open()?->noteDeletes($this, $keys);
    }

    /** Checks whether an open transaction keeps the key's value from the daemon. */
    protected function isWithheld(int|string $key): bool
    {
        return WriteWatcher::current()?->transactions->open()?->withholds($this, $key) ?? false;
    }

    /** The database does not have transients, so no write to it sets the mark for them. */
    private function isTransientOfOtherStore(): bool
    {
        return $this->connection->isInOtherStore() && $this->holdsTransients();
    }

    /**
     * Tells an open transaction of the locks that other requests have taken: a plugin's scalars with a TTL.
     *
     * @param list<array-key> $keys
     */
    private function recognizeLocks(array $keys): void
    {
        $transactions = WriteWatcher::current()?->transactions;
        if ($transactions?->open() === null) {
            return;
        }
        $keys = array_values(array_filter($keys, fn (int|string $key) => !$transactions->locks->has($this, $key) && !Fills::isKnownCopy($this, $key)));
        $values = $keys === [] ? [] : $this->decode(array_combine($keys, $this->read($keys)));
        $scalars = array_filter($values, static fn (?array $value) => is_scalar($value[0] ?? null));
        foreach ($this->send(array_fill_keys(array_keys($scalars), ['kv.ttl', []])) ?? [] as $key => $milliseconds) {
            if (is_int($milliseconds) && $milliseconds >= 0) {
                $transactions->locks->add($this, $key);
            }
        }
    }

    /**
     * @param bool|int|'outdated'|CoatcheckException|null $response whether kv.set wrote, or how many keys
     *     kv.del or kv.exists found; null if the daemon is unavailable
     */
    private function finishWrite(WriteMode $mode, int|string $key, mixed $response): WriteOutcome
    {
        $hasFailed = $response instanceof CoatcheckException;
        if ($hasFailed) {
            $this->connection->logOnce($response->getMessage());
        }
        $leavesOldValue = $hasFailed ? $mode !== WriteMode::Add : $response === false && $mode === WriteMode::Set;
        if ($leavesOldValue) {
            $this->call('kv.del', $key);
        }
        return match (true) {
            $hasFailed => WriteOutcome::Failed,
            $response === true => WriteOutcome::Stored,
            $response === null, $mode === WriteMode::Set => WriteOutcome::Local,
            // A refused row is as good as evicted. Any other add may be a lock.
            $response === self::OUTDATED => Fills::isRow($this, $key) ? WriteOutcome::Local : WriteOutcome::Declined,
            $mode === WriteMode::Add => $response === 0 ? WriteOutcome::Local : WriteOutcome::Declined,
            default => $response === 1 ? WriteOutcome::Stored : WriteOutcome::Declined,
        };
    }

    /**
     * Sends sets with the same TTL as one kv.mset, if all or none are fills.
     *
     * @param array<array-key, array{string, array<string, mixed>}> $calls by key
     * @return array<array-key, true|'outdated'>|null null if the calls must be sent separately, also to learn which failed
     */
    private function overwrite(array $calls): ?array
    {
        if (count($calls) < 2 || count($calls) > Client::MAX_KEYS) {
            return null;
        }
        foreach ($calls as [$method, $params]) {
            if ($method !== 'kv.set' || array_diff_key($params, ['value' => true, 'ttl_ms' => true, 'read_after_us' => true]) !== []) {
                return null;
            }
        }
        $params = array_column($calls, 1);
        $batch = $this->locateAll(array_keys($calls)) + ['values' => array_column($params, 'value'), 'ttl_ms' => $params[0]['ttl_ms'] ?? 0];
        $fillTimes = array_column($params, 'read_after_us');
        if ($fillTimes !== []) {
            if (count($fillTimes) < count($calls)) {
                return null;
            }
            $batch['read_after_us'] = min($fillTimes);
        }
        // The response does not say which fills were stored, and the caller needs no more than its local copy.
        $response = $fillTimes === [] ? true : self::OUTDATED;
        return $this->connection->send([['kv.mset', $batch]]) === [true] ? array_fill_keys(array_keys($calls), $response) : null;
    }

    /**
     * @param array<array-key, array{string, array<string, mixed>}> $calls by key, the method and its parameters
     * @return array<array-key, mixed>|null as returned by Connection::send()
     */
    private function send(array $calls, bool $isIdempotent = true): ?array
    {
        $bucket = $this->connection->bucketOf($this->group);
        foreach ($calls as $key => [$method, $params]) {
            $calls[$key] = [$method, $params + ['key' => $this->buildStorageKey($key), 'bucket' => $bucket]];
        }
        return $calls === [] ? [] : $this->connection->send($calls, $isIdempotent);
    }

    /**
     * @param list<array-key> $keys
     * @return array{bucket: string, keys: list<string>}
     */
    private function locateAll(array $keys): array
    {
        return ['bucket' => $this->connection->bucketOf($this->group), 'keys' => array_map($this->buildStorageKey(...), $keys)];
    }

    private function buildStorageKey(int|string $key): string
    {
        return "$this->site:" . Connection::shorten((string) $key, self::MAX_KEY_BYTES);
    }
}
