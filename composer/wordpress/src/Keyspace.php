<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * The bucket that holds one site's entries, or the global groups of a network.
 *
 * Every batch also reads the generations record in the same round trip, and is retried if the
 * record has changed. A process therefore never keeps using a generation that has been flushed.
 */
final class Keyspace
{
    private const GENERATIONS_KEY = 'generations';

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
     * Sends a batch of calls in one round trip.
     *
     * @param array<array-key, array{string, CacheKey, array<string, mixed>}> $calls method, key and
     *     parameters
     * @param bool $invalidates whether cached entries become stale if the calls are lost
     * @return array<array-key, mixed>|null responses, as returned by Connection::send()
     */
    public function send(array $calls, bool $invalidates = true): ?array
    {
        if ($calls === []) {
            return [];
        }
        for ($attempt = 0; $attempt < self::MAX_ATTEMPTS && $this->loadGenerations(); $attempt++) {
            $responses = $this->connection->send($this->buildPipeline($calls));
            if ($responses === null) {
                break;
            }
            if (array_shift($responses) === $this->generations->raw) {
                return array_combine(array_keys($calls), $responses);
            }
            $this->generations = null; // flushed concurrently
        }
        if ($invalidates) {
            $this->missedWrites->record($this->bucket);
        }
        return null;
    }

    /**
     * Flushes the keyspace in constant time.
     *
     * @return bool false if the flush failed and was recorded as a missed write
     */
    public function flush(): bool
    {
        $this->generations = null;
        $isFlushed = ($this->connection->send([['kv.flush', ['bucket' => $this->bucket]]])[0] ?? null) === true;
        if (!$isFlushed) {
            $this->missedWrites->record($this->bucket);
        }
        return $isFlushed;
    }

    /**
     * Flushes one group in constant time.
     *
     * @return bool false if the flush failed and was recorded as a missed write
     */
    public function flushGroup(string $group): bool
    {
        for ($attempt = 0; $attempt < self::MAX_ATTEMPTS && $this->loadGenerations(); $attempt++) {
            $next = $this->generations->withGroupFlushed($group);
            $params = ['value' => $next->raw, 'ifeq' => $this->generations->raw];
            $request = $this->buildRequest('kv.set', self::GENERATIONS_KEY, $params);
            if (($this->connection->send([$request])[0] ?? null) === true) {
                $this->generations = $next;
                return true;
            }
            $this->generations = null; // lost the compare-and-swap
        }
        $this->missedWrites->record($this->bucket);
        return false;
    }

    /** Discards the cached generations, so that the next call reloads them. */
    public function resetGenerations(): void
    {
        $this->generations = null;
    }

    /**
     * Loads the generations if necessary, and replaces them if the daemon has missed a write.
     *
     * @return bool false if the daemon is unavailable
     */
    private function loadGenerations(): bool
    {
        if ($this->generations !== null) {
            return true;
        }
        [$raw] = $this->connection->send([$this->buildRequest('kv.get', self::GENERATIONS_KEY)]) ?? [false];
        if ($raw === null || is_string($raw)) {
            $this->generations = $this->parseIfCurrent((string) $raw) ?? $this->createGenerations($raw);
        }
        return $this->generations !== null;
    }

    /**
     * @param array<array-key, array{string, CacheKey, array<string, mixed>}> $calls
     * @return list<array{string, array<string, mixed>}> the first one reads the generations
     */
    private function buildPipeline(array $calls): array
    {
        $requests = [$this->buildRequest('kv.get', self::GENERATIONS_KEY)];
        foreach ($calls as [$method, $cacheKey, $params]) {
            $requests[] = $this->buildRequest($method, $this->generations->buildStorageKey($cacheKey), $params);
        }
        return $requests;
    }

    /** @return Generations|null null if the record is invalid or predates a missed write */
    private function parseIfCurrent(string $raw): ?Generations
    {
        $generations = Generations::parse($raw);
        return $generations?->hasHandled($this->missedWrites->readMarker($this->bucket)) ? $generations : null;
    }

    /**
     * Stores a new generations record. If another process wins the race, returns its record.
     *
     * @param string|null $old the record to replace, if any
     */
    private function createGenerations(?string $old): ?Generations
    {
        $new = Generations::create(Generations::parse((string) $old), $this->missedWrites->readMarker($this->bucket));
        $params = ['value' => $new->raw, 'get' => true] + ($old === null ? ['nx' => true] : ['ifeq' => $old]);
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
