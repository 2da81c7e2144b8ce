<?php

/**
 * The functions and classes of the extension. functions.c has the same signatures; the test
 * stub_and_extension_agree.phpt compares the two.
 */

namespace {
    /**
     * One request to the daemon; docs/protocol.md has the methods. Waits for the answer as long as
     * coatcheck.timeout_ms and, on top, as long as the call itself asks the daemon to wait; or for
     * exactly $timeoutMs.
     *
     * @throws Coatcheck\Exception
     */
    function coatcheck_call(string $method, array $params = [], ?int $timeoutMs = null): mixed {}

    /**
     * Ends one request or job of a long-running worker: releases its session lock and its named
     * locks, except worker-scoped ones.
     */
    function coatcheck_end_request(): void {}

    /**
     * Several requests in one round trip. Each call is [method, params]. The answers have the keys
     * of the calls; in the place of a call that failed stands its Coatcheck\Exception.
     *
     * @throws Coatcheck\Exception when the daemon could not be asked
     */
    function coatcheck_pipeline(array $calls): array {}

    /**
     * The lock of the current session, or null when this handler holds no session. `locked` is true
     * only if the daemon confirms it, which costs a round trip.
     *
     * @return array{locked: bool, token_prefix: string, fence: int, waited_ms: int}|null
     */
    function coatcheck_session_info(): ?array {}

    /**
     * Returns why the session was not saved, such as "conflict" or "destroyed", or null if nothing
     * has failed since session_start(). Call it after session_write_close().
     */
    function coatcheck_session_last_error(): ?string {}

    /**
     * Labels the current session, such as "user:42", so that all sessions of a user can be found
     * and ended. The label travels with the session's next write and follows it to a new id; ""
     * removes it.
     *
     * @return bool false when there is no session that this request can write
     */
    function coatcheck_session_label(string $label): bool {}

    /**
     * Claims a gate ticket in a long-running worker. Under php-fpm this is automatic.
     *
     * @param string $address of the gate: unix:/path or host:port
     * @return bool false if the ticket is malformed, one is already claimed, or the gate is
     *     unreachable (which is logged)
     */
    function coatcheck_gate_claim(string $address, string $ticket): bool {}

    /** Returns the request's gate ticket early. Does nothing if there is none. */
    function coatcheck_gate_release(): void {}

    /**
     * Returns the handle that identifies a session ID in listings and logs.
     */
    function coatcheck_session_handle(string $id): string {}

    /**
     * Lists up to 1,000 of this site's sessions with a label.
     *
     * @return list<array{handle: string, current: bool, locked: bool, size: int, ttl_ms: int}>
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
     * Ends this site's sessions with a label, except that of session_id(). Returns their number.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if the label is empty or too long, or session.save_path is invalid
     * @throws \Error if coatcheck is not the session save handler
     */
    function coatcheck_session_end_others(string $label): int {}

    /**
     * Ends this site's sessions with a label, including the current one. Returns their number.
     *
     * @throws \Coatcheck\Exception if the request fails
     * @throws \ValueError if the label is empty or too long, or session.save_path is invalid
     * @throws \Error if coatcheck is not the session save handler
     */
    function coatcheck_session_end_all(string $label): int {}

    function coatcheck_kv_get(string $key, string $bucket = ""): ?string {}

    /** @return array<string|int, ?string> the values by their key */
    function coatcheck_kv_mget(array $keys, string $bucket = ""): array {}

    /** @return bool|array{bool, ?string} was it set; with $get also the value before */
    function coatcheck_kv_set(string $key, string $value, ?float $ttlSeconds = null, bool $nx = false, bool $xx = false, ?string $ifeq = null, bool $keepttl = false, bool $get = false, string $bucket = ""): bool|array {}

    function coatcheck_kv_setnx(string $key, string $value, ?float $ttlSeconds = null, string $bucket = ""): bool {}

    function coatcheck_kv_del(string|array $key, string $bucket = ""): int {}

    function coatcheck_kv_del_if_eq(string $key, string $value, string $bucket = ""): bool {}

    function coatcheck_kv_exists(string $key, string $bucket = ""): bool {}

    function coatcheck_kv_incr(string $key, string $bucket = ""): int {}

    function coatcheck_kv_decr(string $key, string $bucket = ""): int {}

    /**
     * The new number; null when the key is missing and $create is false. $ttlSeconds is for a new
     * key.
     */
    function coatcheck_kv_incr_by(string $key, int $delta, ?float $ttlSeconds = null, bool $create = true, ?int $floor = null, string $bucket = ""): ?int {}

    function coatcheck_kv_expire(string $key, float $ttlSeconds, string $bucket = ""): bool {}

    function coatcheck_kv_expire_if_eq(string $key, string $value, float $ttlSeconds, string $bucket = ""): bool {}

    function coatcheck_kv_getdel(string $key, string $bucket = ""): ?string {}

    /** Seconds, rounded up; -1 no expiry; -2 missing. */
    function coatcheck_kv_ttl(string $key, string $bucket = ""): int {}

    /** Milliseconds; -1 no expiry; -2 missing. */
    function coatcheck_kv_pttl(string $key, string $bucket = ""): int {}

    /** @return array{int, list<string>} the next cursor, 0 at the end, and keys */
    function coatcheck_kv_scan(string $prefix = "", int $cursor = 0, int $count = 1000, string $bucket = ""): array {}

    /** Empties the bucket. Sessions and locks stay. */
    function coatcheck_kv_flush_all(string $bucket = ""): bool {}

    /** @return array{value: ?string, version: int}|false false when the time is up */
    function coatcheck_kv_wait(string $key, int $lastVersion, int $timeoutMs, string $bucket = ""): array|false {}

    /* Where no other extension has them, for scripts written for ePHPm. A failure is a warning. */

    function ephpm_kv_get(string $key): ?string {}

    function ephpm_kv_set(string $key, string $value, int $ttl = 0): bool {}

    function ephpm_kv_setnx(string $key, string $value, int $ttl = 0): bool {}

    function ephpm_kv_del(string $key): int|false {}

    function ephpm_kv_del_if_eq(string $key, string $token): bool {}

    function ephpm_kv_exists(string $key): bool {}

    function ephpm_kv_incr(string $key): int|false {}

    function ephpm_kv_decr(string $key): int|false {}

    function ephpm_kv_incr_by(string $key, int $delta): int|false {}

    function ephpm_kv_expire(string $key, int $ttl): bool {}

    function ephpm_kv_ttl(string $key): int|false {}

    function ephpm_kv_pttl(string $key): int|false {}

    function ephpm_kv_flush_all(): bool {}

    /** @return array{value: ?string, version: int}|false */
    function ephpm_kv_wait(string $key, int $last_version, int $timeout_ms): array|false {}
}

namespace Coatcheck {
    /** A request that failed. What has no class of its own, a fault of the daemon, is this one. */
    class Exception extends \RuntimeException
    {
        /** Why, in one word, when the daemon gave one: superseded, not_holder, wait_timeout, ... */
        public string $reason = "";
        public array $details = [];
    }

    class ConnectionException extends Exception {}
    class TimeoutException extends Exception {}
    class BusyException extends Exception {}
    class RefusedException extends Exception {}
    class UnreachableOwnerException extends Exception {}
    class TooLargeException extends Exception {}
    class ProtocolException extends Exception {}
    class UnavailableException extends Exception {}
    class LockTimeoutException extends BusyException {}
    class LockLostException extends Exception {}

    /** A named lock that belongs to this process. See docs/locks.md. */
    final class Lock
    {
        public function __construct(string $name, bool $shared = false, int $slots = 0, string $bucket = "", bool $workerScoped = false, ?string $socket = null) {}

        /**
         * @return int the fencing token
         * @throws LockTimeoutException|Exception
         */
        public function acquire(float $waitSeconds = 30.0): int {}

        /** @throws Exception */
        public function tryAcquire(float $waitSeconds = 0.0): bool {}

        /** @throws LockLostException|Exception */
        public function release(): void {}

        /** @throws LockTimeoutException|LockLostException|Exception */
        public function run(callable $callback, float $waitSeconds = 30.0): mixed {}

        /** @throws Exception */
        public function isHeld(): bool {}

        /** @throws LockLostException|Exception */
        public function assertHeld(): void {}

        /** @throws LockLostException|Exception */
        public function fencingToken(): int {}
    }
}
