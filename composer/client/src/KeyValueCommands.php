<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\RefusedException;
use Coatcheck\TooLargeException;

/**
 * Implements KeyValueInterface on top of call() and pipeline().
 *
 * @internal
 */
trait KeyValueCommands
{
    /**
     * The socket if the transport is the extension, and null otherwise. Reads then call the
     * extension's own functions, so that a near cache hit builds no parameter array.
     */
    private readonly ?string $extensionSocket;
    private readonly string $bucketName;

    public function withEvictableWrites(bool $evictable = true): KeyValueInterface
    {
        return new Bucket($this->transport, $this->bucketName, $evictable);
    }

    public function get(string $key): ?string
    {
        if ($this->extensionSocket === null) {
            return $this->call('kv.get', ['key' => $key]);
        }
        try {
            return \coatcheck_kv_get($key, $this->bucketName, $this->extensionSocket);
        } catch (\ValueError $error) {
            throw new InvalidArgumentException("kv.get: {$error->getMessage()}", 0, $error);
        }
    }

    /** @return array<array-key, string|null> */
    public function mget(array $keys): array
    {
        if ($keys === []) {
            return [];
        }
        try {
            if ($this->extensionSocket !== null && \count($keys) <= Client::MAX_KEYS) {
                return \coatcheck_kv_mget($keys, $this->bucketName, $this->extensionSocket);
            }
        } catch (\ValueError $error) {
            throw new InvalidArgumentException("kv.mget: {$error->getMessage()}", 0, $error);
        }
        return array_combine($keys, array_merge(...$this->callInChunks('kv.mget', $keys)));
    }

    public function set(
        string $key,
        string $value,
        ?float $ttlSeconds = null,
        bool $nx = false,
        bool $xx = false,
        ?string $ifEqual = null,
        bool $keepTtl = false,
    ): bool {
        return $this->call('kv.set', self::buildSetParams($key, $value, $ttlSeconds, $nx, $xx, $ifEqual, $keepTtl));
    }

    public function getSet(
        string $key,
        string $value,
        ?float $ttlSeconds = null,
        bool $nx = false,
        bool $xx = false,
        ?string $ifEqual = null,
        bool $keepTtl = false,
    ): ?string {
        $params = self::buildSetParams($key, $value, $ttlSeconds, $nx, $xx, $ifEqual, $keepTtl);
        [, $previous] = $this->call('kv.set', $params + ['get' => true]);
        return $previous;
    }

    /** @return true */
    public function mset(array $values, ?float $ttlSeconds = null): bool
    {
        foreach ($values as $value) {
            if (!is_string($value)) {
                throw new \TypeError(sprintf(
                    '%s::mset(): Argument #1 ($values) must contain only strings, %s given',
                    self::class,
                    get_debug_type($value),
                ));
            }
        }
        $refusal = null;
        foreach (array_chunk($values, Client::MAX_KEYS, true) as $index => $chunk) {
            try {
                $this->setWithinFrameLimit($chunk, self::ttlParam($ttlSeconds));
            } catch (CoatcheckException $e) {
                if (!self::concernsOneValue($e)) {
                    throw $index > 0 ? ExceptionFactory::markPartial($e) : $e;
                }
                $hasSetOtherKeys = count($values) > ($e instanceof RefusedException ? 1 : Client::MAX_KEYS);
                $refusal ??= $hasSetOtherKeys ? ExceptionFactory::markPartial($e) : $e;
            }
        }
        return $refusal === null ? true : throw $refusal;
    }

    public function setnx(string $key, string $value, ?float $ttlSeconds = null): bool
    {
        return $this->call('kv.setnx', ['key' => $key, 'value' => $value, ...self::ttlParam($ttlSeconds)]);
    }

    public function del(string|array $keys, string ...$otherKeys): int
    {
        $keys = $otherKeys === [] ? $keys : self::mergeKeys($keys, $otherKeys);
        return is_string($keys)
            ? $this->call('kv.del', ['key' => $keys])
            : array_sum($this->callInChunks('kv.del', $keys));
    }

    public function delIfEqual(string $key, string $value): bool
    {
        return $this->call('kv.del_if_eq', ['key' => $key, 'value' => $value]);
    }

    public function expire(string $key, float $ttlSeconds): bool
    {
        return $this->call('kv.expire', ['key' => $key, ...self::ttlParam($ttlSeconds)]);
    }

    public function expireIfEqual(string $key, string $value, float $ttlSeconds): bool
    {
        return $this->call('kv.expire_if_eq', ['key' => $key, 'value' => $value, ...self::ttlParam($ttlSeconds)]);
    }

    public function persist(string $key): bool
    {
        return $this->call('kv.persist', ['key' => $key]);
    }

    public function ttl(string $key): int
    {
        $ttlMs = $this->pttl($key);
        return $ttlMs > 0 ? intdiv($ttlMs + 999, 1000) : $ttlMs;
    }

    public function pttl(string $key): int
    {
        return $this->call('kv.ttl', ['key' => $key]);
    }

    /** @psalm-return ($create is true ? int : int|null) */
    public function incr(
        string $key,
        int $by = 1,
        ?float $ttlSeconds = null,
        bool $create = true,
        ?int $floor = null,
    ): ?int {
        $params = ['key' => $key, 'delta' => $by, ...self::ttlParam($ttlSeconds)];
        $params += $create ? [] : ['missing' => 'fail'];
        return $this->call('kv.incr_by', $params + ($floor === null ? [] : ['floor' => $floor]));
    }

    public function decr(
        string $key,
        int $by = 1,
        ?float $ttlSeconds = null,
        bool $create = true,
        ?int $floor = null,
    ): ?int {
        if ($by === PHP_INT_MIN) {
            throw new InvalidArgumentException('by must be greater than PHP_INT_MIN');
        }
        return $this->incr($key, -$by, $ttlSeconds, $create, $floor);
    }

    public function append(string $key, string $value): int
    {
        return $this->call('kv.append', ['key' => $key, 'value' => $value]);
    }

    public function getDel(string $key): ?string
    {
        return $this->call('kv.getdel', ['key' => $key]);
    }

    public function exists(string|array $keys, string ...$otherKeys): int
    {
        $keys = $otherKeys === [] ? $keys : self::mergeKeys($keys, $otherKeys);
        return is_string($keys)
            ? $this->call('kv.exists', ['key' => $keys])
            : array_sum($this->callInChunks('kv.exists', $keys));
    }

    public function strlen(string $key): int
    {
        return $this->call('kv.strlen', ['key' => $key]);
    }

    /**
     * @param string $prefix
     * @return array{int, list<string>}
     */
    public function scan(mixed $prefix = '', int $cursor = 0, int $count = 1000): array
    {
        Argument::checkType(self::class . '::scan', 1, 'prefix', 'string', $prefix);
        return $this->call('kv.scan', ['starts_with' => $prefix, 'cursor' => $cursor, 'count' => $count]);
    }

    /**
     * @param string $prefix
     * @return \Generator<int, string>
     */
    public function keys(mixed $prefix = '', int $count = 1000): \Generator
    {
        Argument::checkType(self::class . '::keys', 1, 'prefix', 'string', $prefix);
        $cursor = 0;
        do {
            [$cursor, $keys] = $this->scan($prefix, $cursor, $count);
            foreach ($keys as $key) {
                yield $key;
            }
        } while ($cursor !== 0);
    }

    /** @return true */
    public function flush(): bool
    {
        $this->call('kv.flush', []);
        return true;
    }

    /** @return array{value: string|null, version: int}|null */
    public function wait(string $key, int $lastVersion, float $timeoutSeconds): ?array
    {
        $timeoutMs = Duration::timeoutToMs($timeoutSeconds, 'timeoutSeconds');
        return $this->call('kv.wait', ['key' => $key, 'version' => $lastVersion, 'timeout_ms' => $timeoutMs]);
    }

    public function callAll(array $calls): array
    {
        $responses = [];
        foreach (array_chunk($calls, 1000, true) as $chunk) {
            $responses += $this->pipeline($chunk);
        }
        foreach ($responses as $response) {
            if ($response instanceof CoatcheckException) {
                throw $response;
            }
        }
        return $responses;
    }

    /**
     * A variadic parameter also collects unknown named arguments. They are rejected, because the
     * extension's `bucket: 'name'` would otherwise be treated as a key.
     *
     * @param string|array<array-key, string|int> $keys
     * @param array<array-key, string> $otherKeys
     * @return array<array-key, string|int>
     */
    private static function mergeKeys(string|array $keys, array $otherKeys): array
    {
        if (!array_is_list($otherKeys)) {
            throw new \Error('Unknown named parameter $' . array_key_last($otherKeys));
        }
        return [...(array) $keys, ...$otherKeys];
    }

    /**
     * Splits a kv.mset that the transport rejects, before sending it, for exceeding the frame limit.
     *
     * @param non-empty-array<array-key, string> $values
     * @param array{ttl_ms?: int} $ttl
     */
    private function setWithinFrameLimit(array $values, array $ttl): void
    {
        $keys = array_map(strval(...), array_keys($values));
        try {
            $this->call('kv.mset', ['keys' => $keys, 'values' => array_values($values)] + $ttl);
        } catch (TooLargeException $e) {
            if (count($values) === 1) {
                throw $e;
            }
            try {
                $this->setInHalves($values, $ttl);
            } catch (CoatcheckException $e) {
                throw ExceptionFactory::markPartial($e);
            }
        }
    }

    /**
     * @param non-empty-array<array-key, string> $values
     * @param array{ttl_ms?: int} $ttl
     */
    private function setInHalves(array $values, array $ttl): void
    {
        [$firstHalf, $secondHalf] = array_chunk($values, intdiv(count($values) + 1, 2), true);
        try {
            $this->setWithinFrameLimit($firstHalf, $ttl);
        } catch (CoatcheckException $e) {
            if (self::concernsOneValue($e)) {
                $this->setWithinFrameLimit($secondHalf, $ttl);
            }
            throw $e;
        }
        $this->setWithinFrameLimit($secondHalf, $ttl);
    }

    /** A value that cannot be stored must not leave the other keys of a kv.mset stale. */
    private static function concernsOneValue(CoatcheckException $e): bool
    {
        return $e instanceof TooLargeException || ($e instanceof RefusedException && $e->getReason() === Reason::FULL);
    }

    /** @return array<string, mixed> */
    private static function buildSetParams(
        string $key,
        string $value,
        ?float $ttlSeconds,
        bool $nx = false,
        bool $xx = false,
        ?string $ifEqual = null,
        bool $keepTtl = false,
    ): array {
        return ['key' => $key, 'value' => $value]
            + self::ttlParam($ttlSeconds)
            + ($nx ? ['nx' => true] : [])
            + ($xx ? ['xx' => true] : [])
            + ($ifEqual === null ? [] : ['ifeq' => $ifEqual])
            + ($keepTtl ? ['keepttl' => true] : []);
    }

    /** @return array{ttl_ms?: int} */
    private static function ttlParam(?float $seconds): array
    {
        return $seconds === null ? [] : ['ttl_ms' => Duration::ttlToMs($seconds, 'ttlSeconds')];
    }

    /**
     * Splits a multi-key request at the daemon's limit, and pipelines the chunks. It halves those whose
     * request or response exceeds the frame limit.
     *
     * @param array<array-key, string|int> $keys
     * @return list<mixed> one response per chunk
     */
    private function callInChunks(string $method, array $keys, int $chunkSize = Client::MAX_KEYS): array
    {
        $chunks = array_chunk(array_map(strval(...), $keys), $chunkSize);
        try {
            $results = count($chunks) === 1
                ? [$this->call($method, ['keys' => $chunks[0]])]
                : $this->pipeline(array_map(static fn (array $chunk) => [$method, ['keys' => $chunk]], $chunks));
        } catch (TooLargeException $e) { // a pipeline that throws this has sent nothing
            $results = array_fill(0, count($chunks), $e);
        }
        $responses = [];
        try {
            foreach ($chunks as $index => $chunk) {
                $result = $results[$index];
                if ($result instanceof TooLargeException && count($chunk) > 1) {
                    array_push($responses, ...$this->callInChunks($method, $chunk, intdiv(count($chunk) + 1, 2)));
                } elseif ($result instanceof TooLargeException && count($chunks) > 1) { // another chunk may be the cause
                    $responses[] = $this->call($method, ['keys' => $chunk]);
                } else {
                    $responses[] = $result instanceof CoatcheckException ? throw $result : $result;
                }
            }
        } catch (CoatcheckException $e) {
            throw $method === 'kv.del' && count($chunks) > 1 ? ExceptionFactory::markPartial($e) : $e;
        }
        return $responses;
    }
}
