<?php

/**
 * ePHPm-compatible functions, each registered unless another extension provides it. TTLs are in
 * whole seconds; set and setnx treat 0 or less as no expiry. On failure they raise a warning and
 * return null, false, 0 or "none". Run gen-arginfo.sh after editing this file.
 *
 * @generate-function-entries
 * @generate-legacy-arginfo 80100
 */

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
