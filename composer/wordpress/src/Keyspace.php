<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Client;

/**
 * The bucket that holds one site's entries, or the global groups of a network.
 *
 * Every batch also reads the generations record in the same round trip, and the calls whose group
 * has been flushed are retried. A process therefore never keeps using a flushed generation.
 */
final class Keyspace
{
    private const GENERATIONS_KEY = 'generations';
    private const SWEEP_CURSOR_KEY = 'sweep-cursor';
    private const SWEEP_PAGE_KEYS = 1000;

    /** A sweep continues while at least this share of a page is obsolete. */
    private const SWEEP_MIN_YIELD = 0.05;

    /** Bounds the retries caused by concurrent flushes. */
    private const MAX_ATTEMPTS = 20;

    private ?Generations $generations = null;

    public function __construct(
        public readonly string $name,
        private readonly Connection $connection,
        private readonly MissedWrites $missedWrites,
        private readonly string $bucket,
    ) {
    }

    /**
     * Reads entries of one group with plain gets, which the near cache can serve.
     *
     * @param list<array-key> $keys
     * @return list<string|false|null>|null as returned by Connection::read()
     */
    public function read(string $group, array $keys): ?array
    {
        for ($attempt = 0; $attempt < self::MAX_ATTEMPTS && $this->loadGenerations(); $attempt++) {
            $storageKeys = [self::GENERATIONS_KEY];
            foreach ($keys as $key) {
                $storageKeys[] = $this->generations->buildStorageKey($group, $key);
            }
            $values = $this->connection->read($this->bucket, $storageKeys);
            if ($values === null || array_shift($values) === $this->generations->raw) {
                return $values;
            }
            $this->generations = null; // flushed concurrently
        }
        return null;
    }

    /**
     * Sends a batch of calls in one round trip.
     *
     * @param array<array-key, array{string, CacheKey|list<CacheKey>, array<string, mixed>}> $calls
     *     method, key or keys, and parameters
     * @param bool $invalidates whether cached entries become stale if the calls are lost
     * @return array<array-key, mixed>|null responses, as returned by Connection::send()
     */
    public function send(array $calls, bool $invalidates = true): ?array
    {
        if ($calls === []) {
            return [];
        }
        $responses = [];
        $sent = [];
        for ($attempt = 0; $attempt < self::MAX_ATTEMPTS && $this->loadGenerations(); $attempt++) {
            $requests = $this->buildEntryRequests($calls);
            // A call whose storage key is unchanged has taken effect, and must not be repeated.
            $due = array_filter($requests, static fn ($request, $id) => $request !== ($sent[$id] ?? null), ARRAY_FILTER_USE_BOTH);
            $received = $this->connection->send([$this->buildRequest('kv.get', self::GENERATIONS_KEY), ...array_values($due)]);
            if ($received === null) {
                break;
            }
            $isCurrent = array_shift($received) === $this->generations->raw;
            $responses = array_replace($responses, array_combine(array_keys($due), $received));
            if ($isCurrent) {
                return $responses;
            }
            $sent = $requests;
            $this->generations = null; // flushed concurrently
        }
        if ($invalidates) {
            $this->missedWrites->record($this->name);
        }
        return null;
    }

    /**
     * Like send(), for unconditional writes with the same TTL. If all are sets, they are sent as one
     * kv.mset. Should that be rejected, they are sent separately to learn which of them failed.
     *
     * @param array<array-key, array{string, CacheKey, array<string, mixed>}> $calls
     * @return array<array-key, mixed>|null
     */
    public function overwrite(array $calls): ?array
    {
        $fitsOneRequest = count($calls) <= Client::MAX_KEYS;
        if (count($calls) < 2 || !$fitsOneRequest || array_unique(array_column($calls, 0)) !== ['kv.set']) {
            return $this->send($calls);
        }
        $params = array_column($calls, 2);
        $batch = ['values' => array_column($params, 'value'), 'ttl_ms' => $params[0]['ttl_ms'] ?? 0];
        return match ($this->send([['kv.mset', array_column($calls, 1), $batch]])) {
            null => null,
            [true] => array_fill_keys(array_keys($calls), true),
            default => $this->send($calls),
        };
    }

    /**
     * Flushes the keyspace in constant time.
     *
     * @return bool false if the flush failed and was recorded as a missed write
     */
    public function flush(): bool
    {
        $isFlushed = $this->flushBucket();
        if (!$isFlushed) {
            $this->missedWrites->record($this->name);
        }
        return $isFlushed;
    }

    /**
     * Flushes one group in constant time, and then reclaims memory.
     *
     * @return bool false if the flush failed and was recorded as a missed write
     */
    public function flushGroup(string $group): bool
    {
        for ($attempt = 0; $attempt < self::MAX_ATTEMPTS && $this->loadGenerations(); $attempt++) {
            $next = $this->generations->withGroupFlushed($group);
            if ($next === null) {
                return $this->flush();
            }
            $params = ['value' => $next->raw, 'ifeq' => $this->generations->raw, 'evictable' => false];
            $request = $this->buildRequest('kv.set', self::GENERATIONS_KEY, $params);
            if (($this->connection->send([$request])[0] ?? null) === true) {
                $this->generations = $next;
                $this->sweep();
                return true;
            }
            $this->generations = null; // lost the compare-and-swap
        }
        $this->missedWrites->record($this->name);
        return false;
    }

    /** Discards the cached generations, so that the next call reloads them. */
    public function resetGenerations(): void
    {
        $this->generations = null;
    }

    private function flushBucket(): bool
    {
        $this->generations = null;
        return ($this->connection->send([['kv.flush', ['bucket' => $this->bucket]]])[0] ?? null) === true;
    }

    /**
     * Deletes entries of flushed generations, resuming where the last sweep stopped.
     *
     * Like the active expiry of Redis, it stops at the first page with little to delete. Its cost is
     * thus one page plus a constant per deleted entry, however large the keyspace is.
     */
    private function sweep(): void
    {
        $cursor = (int) ($this->connection->read($this->bucket, [self::SWEEP_CURSOR_KEY])[0] ?? 0);
        $isResumed = $cursor !== 0;
        do {
            $params = ['bucket' => $this->bucket, 'cursor' => $cursor, 'count' => self::SWEEP_PAGE_KEYS];
            $page = $this->connection->send([['kv.scan', $params]])[0] ?? null;
            // A record that is read after the scan is at least as new as every key on the page.
            $current = Generations::parse((string) ($this->connection->read($this->bucket, [self::GENERATIONS_KEY])[0] ?? ''));
            if (!is_array($page) || $current === null) {
                return;
            }
            [$cursor, $keys] = $page;
            $obsolete = array_values(array_filter($keys, $current->isObsolete(...)));
            $calls = [$this->buildRequest('kv.set', self::SWEEP_CURSOR_KEY, ['value' => (string) $cursor])];
            if ($obsolete !== []) {
                $calls[] = ['kv.del', ['bucket' => $this->bucket, 'keys' => $obsolete]];
            }
            $this->connection->send($calls);
            $hasMore = $cursor !== 0 || $isResumed; // a resumed sweep wraps around once
            $isResumed = $isResumed && $cursor !== 0;
        } while ($hasMore && count($obsolete) >= count($keys) * self::SWEEP_MIN_YIELD);
    }

    /**
     * Loads the generations if necessary. Flushes the keyspace first if any host has missed a write.
     *
     * @return bool false if the daemon or the database is unavailable
     */
    private function loadGenerations(): bool
    {
        if ($this->generations !== null) {
            return true;
        }
        if ($this->missedWrites->isQuerying()) {
            return false;
        }
        [$raw] = $this->connection->read($this->bucket, [self::GENERATIONS_KEY]) ?? [false];
        if ($raw === false) {
            return false;
        }
        $stored = Generations::parse((string) $raw);
        // A page cache runs before the database is connected. WordPress then creates another
        // ObjectCache, which does check the marker.
        $marker = MissedWrites::hasDatabase() ? $this->missedWrites->readMarker($this->name) : $stored->marker ?? '';
        if ($marker === null) {
            $this->connection->openCircuit('cannot check the options table for missed writes, or a transaction is recording one');
        } elseif ($marker === $stored?->marker) {
            $this->generations = $stored;
        } elseif ($raw === null || $this->flushBucket()) {
            $this->generations = $this->createGenerations($marker);
        }
        return $this->generations !== null;
    }

    /**
     * @param array<array-key, array{string, CacheKey|list<CacheKey>, array<string, mixed>}> $calls
     * @return array<array-key, array{string, array<string, mixed>}> indexed like $calls
     */
    private function buildEntryRequests(array $calls): array
    {
        $requests = [];
        foreach ($calls as $id => [$method, $cacheKey, $params]) {
            $requests[$id] = is_array($cacheKey)
                ? [$method, $params + ['keys' => array_map($this->buildStorageKey(...), $cacheKey), 'bucket' => $this->bucket]]
                : $this->buildRequest($method, $this->buildStorageKey($cacheKey), $params);
        }
        return $requests;
    }

    private function buildStorageKey(CacheKey $cacheKey): string
    {
        return $this->generations->buildStorageKey($cacheKey->group, $cacheKey->key);
    }

    /** Stores a new generations record. If another process wins the race, returns its record. */
    private function createGenerations(string $marker): ?Generations
    {
        $new = Generations::create($marker);
        $params = ['value' => $new->raw, 'get' => true, 'nx' => true, 'evictable' => false];
        $response = $this->connection->send([$this->buildRequest('kv.set', self::GENERATIONS_KEY, $params)])[0] ?? null;
        if (!is_array($response)) {
            return null;
        }
        [$isStored, $previous] = $response;
        return $isStored ? $new : Generations::parse((string) $previous);
    }

    /**
     * @param array<string, mixed> $params
     * @return array{string, array<string, mixed>}
     */
    private function buildRequest(string $method, string $key, array $params = []): array
    {
        return [$method, $params + ['key' => $key, 'bucket' => $this->bucket]];
    }
}
