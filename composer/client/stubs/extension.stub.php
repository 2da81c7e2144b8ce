<?php

/**
 * For editors and static analysis. Never include this file. Generated from the stubs of the extension.
 */

/**
 * Sends a raw request of the client protocol and returns its result. $timeoutMs
 * defaults to coatcheck.timeout_ms plus any wait that $params specifies. Here and below, $socket
 * defaults to coatcheck.socket.
 *
 * @throws \Coatcheck\Exception if the request fails
 * @throws \ValueError if $params cannot be encoded
 */
function coatcheck_call(string $method, array $params = [], ?int $timeoutMs = null, ?string $socket = null): mixed {}

/**
 * Ends one request or job of a long-running worker: releases its session lock and its named
 * locks, except worker-scoped ones.
 */
function coatcheck_end_request(): void {}

/**
 * Returns the minor version of the daemon's protocol, which tells the parameters that it accepts.
 * It costs a round trip only if the process is not connected.
 *
 * @throws \Coatcheck\Exception if the daemon cannot be reached
 */
function coatcheck_minor_version(?string $socket = null): int {}

/** Returns how many keys this process (or thread) has read from shared memory. */
function coatcheck_near_cache_hits(): int {}

/**
 * Sends several [method, params] requests in one round trip. The results have the keys of
 * $calls; a failed request yields its Coatcheck\Exception as the result.
 *
 * @throws \Coatcheck\Exception if the pipeline as a whole fails
 */
function coatcheck_pipeline(array $calls, ?string $socket = null): array {}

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
 * Returns the socket, namespace, label key and timeouts of the open session, or those that
 * session_start() would use.
 *
 * @phpstan-return array{socket: string, prefix: string, label_key: string, connect_timeout_ms: int, timeout_ms: int}
 *
 * @throws \ValueError if session.save_path, coatcheck.socket or coatcheck.prefix is invalid
 * @throws \Error if the extension is not the session save handler
 */
function coatcheck_session_settings(): array {}

/**
 * Returns a message for each coatcheck.* directive that is invalid in php.ini or the php-fpm pool,
 * or unknown in php.ini.
 *
 * @phpstan-return array<string, string>
 */
function coatcheck_ini_errors(): array {}

/**
 * Returns the value, or null if the key does not exist.
 *
 * @throws \Coatcheck\Exception if the request fails
 */
function coatcheck_kv_get(string $key, string $bucket = "", ?string $socket = null): ?string {}

/**
 * Returns the values indexed by key, with null for each missing key.
 *
 * @phpstan-return array<array-key, ?string>
 *
 * @throws \Coatcheck\Exception if the request fails
 */
function coatcheck_kv_mget(array $keys, string $bucket = "", ?string $socket = null): array {}

/** Reports whether the daemon responds, without a warning. */
function ephpm_kv_attached(): bool {}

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

/** @phpstan-return array{value: ?string, version: int}|false */
function ephpm_kv_wait(string $key, int $last_version, int $timeout_ms): array|false {}

/** @phpstan-return list<?string>|false */
function ephpm_kv_mget(array $keys): array|false {}

function ephpm_kv_mset(array $values, int $ttl = 0): bool {}

function ephpm_kv_getdel(string $key): ?string {}

/** A $ttl of 0 removes the expiry. */
function ephpm_kv_getex(string $key, int $ttl): ?string {}

function ephpm_kv_persist(string $key): bool {}

/** Never creates the key. A $ttl of 0 removes the expiry, and -1 keeps it. */
function ephpm_kv_set_if_eq(string $key, string $expected, string $value, int $ttl = 0): bool {}

function ephpm_kv_append(string $key, string $value): int|false {}

function ephpm_kv_strlen(string $key): int {}

/** @phpstan-return "string"|"hash"|"none" */
function ephpm_kv_type(string $key): string {}

/** @phpstan-return array{int, list<string>}|false */
function ephpm_kv_scan(int $cursor, ?string $match = null, int $count = 10): array|false {}

function ephpm_kv_hget(string $key, string $field): ?string {}

function ephpm_kv_hset(string $key, array|string $field, ?string $value = null): int|false {}

function ephpm_kv_hsetnx(string $key, string $field, string $value): bool {}

/** @phpstan-return list<?string>|false */
function ephpm_kv_hmget(string $key, array $fields): array|false {}

/** @phpstan-return array<array-key, string>|false */
function ephpm_kv_hgetall(string $key): array|false {}

/** @phpstan-return list<string>|false */
function ephpm_kv_hkeys(string $key): array|false {}

/** @phpstan-return list<string>|false */
function ephpm_kv_hvals(string $key): array|false {}

function ephpm_kv_hdel(string $key, array|string $fields): int {}

function ephpm_kv_hexists(string $key, string $field): bool {}

function ephpm_kv_hlen(string $key): int {}

function ephpm_kv_hincr_by(string $key, string $field, int $delta = 1): int|false {}
