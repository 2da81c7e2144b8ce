<?php

/**
 * The API of the extension. Run gen-arginfo.sh after editing this file.
 *
 * @generate-class-entries
 * @generate-legacy-arginfo 80100
 */

namespace {
    /**
     * Sends a raw request of the client protocol and returns its result. $timeoutMs
     * defaults to coatcheck.timeout_ms plus any wait that $params specifies.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if $params cannot be encoded
     */
    function coatcheck_call(string $method, array $params = [], ?int $timeoutMs = null): mixed {}

    /**
     * Ends one request or job of a long-running worker: releases its session lock and its named
     * locks, except worker-scoped ones.
     */
    function coatcheck_end_request(): void {}

    /** Returns how many keys this process (or thread) has read from shared memory. */
    function coatcheck_near_cache_hits(): int {}

    /**
     * Sends several [method, params] requests in one round trip. The results have the keys of
     * $calls; a failed request yields its Coatcheck\Exception as the result.
     *
     * @throws \Coatcheck\Exception if the pipeline as a whole fails
     */
    function coatcheck_pipeline(array $calls): array {}

    /**
     * Describes the lock of the current session, or returns null if no session is open. `locked` is
     * verified with the daemon, which costs a round trip.
     *
     * @phpstan-return array{locked: bool, fencing_token: int, waited_ms: int}|null
     */
    function coatcheck_session_info(): ?array {}

    /**
     * Returns why the session was not saved, such as "conflict" or "destroyed", or null if nothing
     * has failed since session_start(). Call it after session_write_close().
     */
    function coatcheck_session_last_error(): ?string {}

    /**
     * Returns the handle that identifies a session ID in listings and logs.
     */
    function coatcheck_session_handle(string $id): string {}

    /**
     * Lists up to 1,000 of this site's sessions with a label.
     *
     * @phpstan-return list<array{handle: string, current: bool, locked: bool, size: int, ttl_ms: int}>
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if the label is empty or too long, or session.save_path is invalid
     * @throws \Error if coatcheck is not the session save handler
     */
    function coatcheck_session_list(string $label): array {}

    /**
     * Ends the session with this label and handle. Returns false if this site has none.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if the label is empty or too long, or session.save_path is invalid
     * @throws \Error if coatcheck is not the session save handler
     */
    function coatcheck_session_end(string $label, string $handle): bool {}

    /**
     * Ends this site's sessions with a label, except that of session_id(). Returns the count.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if the label is empty or too long, or session.save_path is invalid
     * @throws \Error if coatcheck is not the session save handler
     */
    function coatcheck_session_end_others(string $label): int {}

    /**
     * Ends this site's sessions with a label, including the current one. Returns the count.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if the label is empty or too long, or session.save_path is invalid
     * @throws \Error if coatcheck is not the session save handler
     */
    function coatcheck_session_end_all(string $label): int {}

    /**
     * Returns the value, or null if the key does not exist.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_get(string $key, string $bucket = ""): ?string {}

    /**
     * Returns the values indexed by key, with null for each missing key.
     *
     * @phpstan-return array<array-key, ?string>
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_mget(array $keys, string $bucket = ""): array {}

    /**
     * Stores a value. Returns false if a condition fails: $nx requires a missing key, $xx an
     * existing key, and $ifEqual that current value. $keepTtl preserves the TTL.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if $ttlSeconds is not positive
     */
    function coatcheck_kv_set(string $key, string $value, ?float $ttlSeconds = null, bool $nx = false, bool $xx = false, ?string $ifEqual = null, bool $keepTtl = false, string $bucket = ""): bool {}

    /**
     * Stores a value unless the key exists. Returns whether it was stored.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if $ttlSeconds is not positive
     */
    function coatcheck_kv_setnx(string $key, string $value, ?float $ttlSeconds = null, string $bucket = ""): bool {}

    /**
     * Atomically stores a value and returns the previous one, or null.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if $ttlSeconds is not positive
     */
    function coatcheck_kv_getset(string $key, string $value, ?float $ttlSeconds = null, string $bucket = ""): ?string {}

    /**
     * Deletes the keys and returns how many existed. Accepts the named argument `bucket:`.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_del(string|array $keys, string ...$otherKeys): int {}

    /**
     * Deletes the key if it holds $value. Returns whether it was deleted.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_del_if_eq(string $key, string $value, string $bucket = ""): bool {}

    /**
     * Atomically deletes the key and returns its value, or null.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_getdel(string $key, string $bucket = ""): ?string {}

    /**
     * Returns how many of the keys exist. Accepts the named argument `bucket:`.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_exists(string|array $keys, string ...$otherKeys): int {}

    /**
     * Adds $by and returns the new value. A missing key starts at 0 and gets $ttlSeconds; an
     * existing key keeps its TTL.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if $ttlSeconds is not positive
     */
    function coatcheck_kv_incr(string $key, int $by = 1, ?float $ttlSeconds = null, string $bucket = ""): int {}

    /**
     * Like coatcheck_kv_incr(), but subtracts $by.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if $ttlSeconds is not positive
     */
    function coatcheck_kv_decr(string $key, int $by = 1, ?float $ttlSeconds = null, string $bucket = ""): int {}

    /**
     * Like coatcheck_kv_incr(), but never goes below $floor.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if $ttlSeconds is not positive
     */
    function coatcheck_kv_incr_by(string $key, int $by, ?float $ttlSeconds = null, ?int $floor = null, string $bucket = ""): int {}

    /**
     * Like coatcheck_kv_incr_by(), but returns null instead of creating a missing key.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_incr_existing(string $key, int $by = 1, ?int $floor = null, string $bucket = ""): ?int {}

    /**
     * Sets the TTL. Returns false if the key does not exist.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if $ttlSeconds is not positive
     */
    function coatcheck_kv_expire(string $key, float $ttlSeconds, string $bucket = ""): bool {}

    /**
     * Sets the TTL if the key holds $value. Returns whether it was set.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if $ttlSeconds is not positive
     */
    function coatcheck_kv_expire_if_eq(string $key, string $value, float $ttlSeconds, string $bucket = ""): bool {}

    /**
     * Returns the TTL in seconds, rounded up; -1 if the key has none; -2 if it does not exist.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_ttl(string $key, string $bucket = ""): int {}

    /**
     * Like coatcheck_kv_ttl(), but in milliseconds.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_pttl(string $key, string $bucket = ""): int {}

    /**
     * Returns the next cursor and a page of keys. Start with cursor 0 and stop when 0 is returned.
     *
     * @phpstan-return array{int, list<string>}
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_scan(string $prefix = "", int $cursor = 0, int $count = 1000, string $bucket = ""): array {}

    /**
     * Deletes every key in the bucket and returns true. Sessions and locks are not affected.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_flush(string $bucket = ""): bool {}

    /**
     * Blocks until the key changes after $lastVersion; 0 returns immediately. Returns its value and
     * version, or null on timeout.
     *
     * @phpstan-return array{value: ?string, version: int}|null
     *
     * @throws \ValueError if $lastVersion is negative or $timeoutSeconds is out of range
     * @throws \Coatcheck\Exception if the request fails
     */
    function coatcheck_kv_wait(string $key, int $lastVersion, float $timeoutSeconds, string $bucket = ""): ?array {}
}

namespace Coatcheck {
    interface ExceptionInterface extends \Throwable {}

    /** The base class of request failures. Thrown directly for internal daemon errors. */
    class Exception extends \RuntimeException implements ExceptionInterface
    {
        protected string $reason = "";
        protected array $details = [];
        protected bool $outcomeUnknown = false;

        /** Returns the daemon's machine-readable reason, such as "superseded", or "". */
        public function getReason(): string {}

        /** Returns the error details, as the daemon sent them. */
        public function getDetails(): array {}

        /** Returns whether the request may have taken effect despite the error. */
        public function isOutcomeUnknown(): bool {}
    }

    /** The connection could not be established, or was lost before the response. */
    class ConnectionException extends Exception {}

    /** The daemon did not respond in time. */
    class TimeoutException extends Exception {}

    /** Another client holds the lock. */
    class BusyException extends Exception {}

    /** The request was rejected; getReason() returns the cause. */
    class RefusedException extends Exception {}

    /**
     * The request may have taken effect: either the key's leader did not respond, or the write was
     * applied but could not be journaled (reason `not_persisted`) and may not survive a restart.
     */
    class OutcomeUnknownException extends Exception {}

    /** The request or response exceeds a size limit. */
    class TooLargeException extends Exception {}

    /** The request or response is malformed. */
    class ProtocolException extends Exception {}

    /** The daemon cannot serve the request right now; retry later. */
    class UnavailableException extends Exception {}

    /** A Lock was not acquired in time. */
    class LockTimeoutException extends BusyException {}

    /** A Lock expired or was revoked before it was released. */
    class LockLostException extends Exception {}

    interface LockInterface
    {
        /**
         * Acquires the lock and returns its fencing token.
         *
         * @throws LockTimeoutException if the wait times out
         * @throws \LogicException if this object already holds the lock
         * @throws Exception if the request fails
         */
        public function acquire(float $waitSeconds = 30.0): int;

        /**
         * Acquires the lock, or returns false if the wait times out.
         *
         * @throws \LogicException if this object already holds the lock
         * @throws Exception if the request fails
         */
        public function tryAcquire(float $waitSeconds = 0.0): bool;

        /**
         * Releases the lock. Does nothing if it has not been acquired.
         *
         * @throws LockLostException if the lock was lost
         * @throws Exception if the request fails
         */
        public function release(): void;

        /**
         * Calls $callback while holding the lock and returns its result.
         *
         * @throws LockTimeoutException if the wait times out
         * @throws LockLostException if the lock was lost
         * @throws Exception if the request fails
         */
        public function run(callable $callback, float $waitSeconds = 30.0): mixed;

        /**
         * Checks with the daemon whether this object holds the lock.
         *
         * @throws Exception if the request fails
         */
        public function isHeld(): bool;

        /**
         * Throws unless the daemon confirms that this object holds the lock.
         *
         * @throws LockLostException if the lock was lost
         * @throws \LogicException if the lock has not been acquired
         * @throws Exception if the request fails
         */
        public function assertHeld(): void;

        /**
         * Verifies that the lock is held and returns its fencing token.
         *
         * @throws LockLostException if the lock was lost
         * @throws \LogicException if the lock has not been acquired
         * @throws Exception if the request fails
         */
        public function fencingToken(): int;
    }

    /**
     * A named lock owned by this process.
     *
     * @not-serializable
     */
    final class Lock implements LockInterface
    {
        /** @throws \ValueError if $name is empty, $slots is negative or $socket is invalid */
        public function __construct(string $name, bool $shared = false, int $slots = 0, string $bucket = "", bool $workerScoped = false, ?string $socket = null) {}

        public function acquire(float $waitSeconds = 30.0): int {}

        public function tryAcquire(float $waitSeconds = 0.0): bool {}

        public function release(): void {}

        public function run(callable $callback, float $waitSeconds = 30.0): mixed {}

        public function isHeld(): bool {}

        public function assertHeld(): void {}

        public function fencingToken(): int {}
    }
}
