<?php

/**
 * ePHPm-compatible functions, each registered unless another extension provides it. TTLs are in
 * whole seconds; set and setnx treat 0 or less as no expiry. On failure they raise a warning and
 * return null or false. Run gen-arginfo.sh after editing this file.
 *
 * @generate-function-entries
 * @generate-legacy-arginfo 80100
 */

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
