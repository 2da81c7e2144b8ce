<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Exception\RequestFailed;

/**
 * The commands for the values of one bucket. Values are binary strings. Keys have 1 to 65,535
 * bytes.
 *
 * A miss is null or false. A failure is always an exception (RequestFailed, with a class for each
 * kind of failure). Times are in seconds and may be fractions. null means no expiry.
 */
trait Values
{
    /** @return string|null null when the key is missing */
    public function get(string $key): ?string
    {
        return $this->call('kv.get', ['key' => $key]);
    }

    /**
     * Reads many values in one round trip.
     *
     * @param array<array-key, string|int> $keys
     * @return array<array-key, string|null> a value for each key, in the given order; null when the
     *     key is missing. As in every PHP array, a key such as "12" is the integer 12
     */
    public function mget(array $keys): array
    {
        if ($keys === []) {
            return [];
        }
        return array_combine($keys, array_merge(...$this->askInParts('kv.mget', $keys)));
    }

    /**
     * Sets a value. Removes the key's earlier expiry unless $keepTtl is true.
     *
     * @param bool $nx only when the key is missing
     * @param bool $xx only when the key exists
     * @param string|null $ifEqual only when the current value is exactly this; use at most one of
     *     these three conditions
     * @return bool true when the value was set
     */
    public function set(
        string $key,
        string $value,
        ?float $ttlSeconds = null,
        bool $nx = false,
        bool $xx = false,
        ?string $ifEqual = null,
        bool $keepTtl = false,
    ): bool {
        return $this->call('kv.set', self::setting($key, $value, $ttlSeconds, $nx, $xx, $ifEqual, $keepTtl));
    }

    /**
     * Sets a value as set() does and returns the previous value, in one step.
     *
     * @return array{bool, string|null} whether the value was set, and the previous value or null
     */
    public function getSet(
        string $key,
        string $value,
        ?float $ttlSeconds = null,
        bool $nx = false,
        bool $xx = false,
        ?string $ifEqual = null,
        bool $keepTtl = false,
    ): array {
        $setting = self::setting($key, $value, $ttlSeconds, $nx, $xx, $ifEqual, $keepTtl);
        return $this->call('kv.set', $setting + ['get' => true]);
    }

    /**
     * Sets many values in one round trip. Each value is set separately, so some can fail.
     *
     * @param array<array-key, string> $values
     * @return array<array-key, RequestFailed> the failures by key; empty when all values were set
     */
    public function mset(array $values, ?float $ttlSeconds = null): array
    {
        $calls = [];
        foreach ($values as $key => $value) {
            $calls[$key] = ['kv.set', self::setting((string) $key, $value, $ttlSeconds)];
        }
        return array_filter($this->pipeline($calls), static fn ($answer) => $answer instanceof RequestFailed);
    }

    /** Sets a value when the key is missing. @return bool true when the value was set */
    public function setnx(string $key, string $value, ?float $ttlSeconds = null): bool
    {
        return $this->call('kv.setnx', ['key' => $key, 'value' => $value, ...self::ttlParam($ttlSeconds)]);
    }

    /**
     * @param string|array<array-key, string|int> $keys one or many, in one round trip
     * @return int the number of deleted keys
     */
    public function del(string|array $keys): int
    {
        return is_string($keys)
            ? $this->call('kv.del', ['key' => $keys])
            : array_sum($this->askInParts('kv.del', $keys));
    }

    /**
     * Deletes the key if its value is exactly $value, in one step.
     *
     * @return bool true when the key was deleted; false also when it has expired
     */
    public function delIfEqual(string $key, string $value): bool
    {
        return $this->call('kv.del_if_eq', ['key' => $key, 'value' => $value]);
    }

    /** Sets the key's expiry. @return bool false when the key is missing */
    public function expire(string $key, float $ttlSeconds): bool
    {
        return $this->call('kv.expire', ['key' => $key, ...self::ttlParam($ttlSeconds)]);
    }

    /**
     * Sets the key's expiry if its value is exactly $value, in one step.
     *
     * @return bool true when the expiry was set
     */
    public function expireIfEqual(string $key, string $value, float $ttlSeconds): bool
    {
        return $this->call('kv.expire_if_eq', ['key' => $key, 'value' => $value, ...self::ttlParam($ttlSeconds)]);
    }

    /** Removes the key's expiry. @return bool true when the key had one */
    public function persist(string $key): bool
    {
        return $this->call('kv.persist', ['key' => $key]);
    }

    /**
     * @return int the key's remaining time in milliseconds; -1 when it has no expiry, -2 when it is
     *     missing
     */
    public function ttlMs(string $key): int
    {
        return $this->call('kv.ttl', ['key' => $key]);
    }

    /**
     * Adds to a decimal 64-bit integer, in one step. The key's expiry is kept.
     *
     * @param float|null $ttlIfNewSeconds the expiry, if this call creates the key
     * @param bool $create true: a missing key counts as 0; false: the result for a missing key is
     *     null
     * @param int|null $floor the lowest result; a lower one becomes $floor
     * @return int|null the new number; null when the key is missing and $create is false
     */
    public function incrBy(
        string $key,
        int $delta = 1,
        ?float $ttlIfNewSeconds = null,
        bool $create = true,
        ?int $floor = null,
    ): ?int {
        $params = ['key' => $key, 'delta' => $delta, ...self::ttlParam($ttlIfNewSeconds, 'ttlIfNewSeconds')];
        $params += $create ? [] : ['missing' => 'fail'];
        return $this->call('kv.incr_by', $params + ($floor === null ? [] : ['floor' => $floor]));
    }

    /** Appends to the value; a missing key counts as empty. @return int the new length in bytes */
    public function append(string $key, string $value): int
    {
        return $this->call('kv.append', ['key' => $key, 'value' => $value]);
    }

    /** Returns the value and deletes the key, in one step. */
    public function getDel(string $key): ?string
    {
        return $this->call('kv.getdel', ['key' => $key]);
    }

    /**
     * @param string|array<array-key, string|int> $keys one or many, in one round trip
     * @return int the number of existing keys
     */
    public function exists(string|array $keys): int
    {
        return is_string($keys)
            ? $this->call('kv.exists', ['key' => $keys])
            : array_sum($this->askInParts('kv.exists', $keys));
    }

    /** @return int the length of the value in bytes; 0 when the key is missing */
    public function strlen(string $key): int
    {
        return $this->call('kv.strlen', ['key' => $key]);
    }

    /**
     * Returns a part of the keys that begin with $prefix. Start with cursor 0 and repeat with the
     * returned cursor until it is 0. The scan returns every key that exists during the whole scan.
     * Keys that are created or deleted in the meantime may be missing.
     *
     * @return array{int, list<string>} the next cursor, and keys
     */
    public function scan(string $prefix = '', int $cursor = 0, int $count = 1000): array
    {
        return $this->call('kv.scan', ['starts_with' => $prefix, 'cursor' => $cursor, 'count' => $count]);
    }

    /**
     * Returns all keys that begin with $prefix. scan() fetches them in parts, as they are used.
     *
     * @return \Generator<int, string>
     */
    public function keys(string $prefix = '', int $count = 1000): \Generator
    {
        $cursor = 0;
        do {
            [$cursor, $keys] = $this->scan($prefix, $cursor, $count);
            foreach ($keys as $key) {
                yield $key;
            }
        } while ($cursor !== 0);
    }

    /** Empties the bucket in constant time. Other buckets, sessions and locks are not affected. */
    public function flush(): void
    {
        $this->call('kv.flush', []);
    }

    /**
     * Waits until the key is written, deleted or expires.
     *
     * @param int $lastVersion the version that the caller knows; with 0 the answer comes at once
     * @return array{value: string|null, version: int}|null null when the time is up
     */
    public function wait(string $key, int $lastVersion, float $timeoutSeconds): ?array
    {
        $timeoutMs = Duration::waitMs($timeoutSeconds, 'timeoutSeconds');
        return $this->call('kv.wait', ['key' => $key, 'version' => $lastVersion, 'timeout_ms' => $timeoutMs]);
    }

    /**
     * Sends a request by its name in docs/reference/protocol.md, as Transport::call() does.
     *
     * @param array<string, mixed> $params
     */
    abstract public function call(string $method, array $params = []): mixed;

    /**
     * Sends several requests in one round trip, as Transport::pipeline() does.
     *
     * @param array<array-key, array{0: string, 1?: array<string, mixed>}> $calls
     * @return array<array-key, mixed>
     */
    abstract public function pipeline(array $calls): array;

    /**
     * Sends any number of requests that must all succeed, 1,000 in one round trip.
     *
     * @param array<array-key, array{0: string, 1?: array<string, mixed>}> $calls
     * @return array<array-key, mixed> the results by the keys of the calls
     *
     * @throws RequestFailed the first failure; the other requests were still carried out
     */
    public function callAll(array $calls): array
    {
        $answers = [];
        foreach (array_chunk($calls, 1000, true) as $part) {
            $answers += $this->pipeline($part);
        }
        foreach ($answers as $answer) {
            if ($answer instanceof RequestFailed) {
                throw $answer;
            }
        }
        return $answers;
    }

    /** @return array<string, mixed> */
    private static function setting(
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
    private static function ttlParam(?float $seconds, string $what = 'ttlSeconds'): array
    {
        return $seconds === null ? [] : ['ttl_ms' => Duration::lifeMs($seconds, $what)];
    }

    /**
     * Sends a request for all keys. The daemon accepts 16,384 keys in one; if there are more,
     * several go in one round trip.
     *
     * @param array<array-key, string|int> $keys
     * @return list<mixed> the answers for each part
     */
    private function askInParts(string $method, array $keys): array
    {
        $parts = array_chunk(array_map(strval(...), $keys), 16_384);
        return count($parts) === 1
            ? [$this->call($method, ['keys' => $parts[0]])]
            : $this->callAll(array_map(static fn (array $part) => [$method, ['keys' => $part]], $parts));
    }
}
