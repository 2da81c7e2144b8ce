<?php

// Replaces ?key of ?bucket with ?value, which expires after ?ttl_ms unless that is 0. Without
// ?value it deletes the key, and without ?key it flushes the bucket. All of these survive a
// failover. Reports its operations with CLOCK_MONOTONIC timestamps.

declare(strict_types=1);

/** Runs an operation and records it. $run returns the fields that describe the result. */
function record(array &$operations, array $operation, callable $run): array
{
    $operation['call'] = hrtime(true);
    try {
        $operation += $run();
    } catch (Coatcheck\Exception $error) {
        $operation['outcome'] = $error->isOutcomeUnknown() ? 'unknown' : 'failed';
    }
    $operation['return'] = hrtime(true);
    return $operations[] = $operation;
}

$bucket = $_GET['bucket'];
$key = $_GET['key'] ?? null;
$value = $_GET['value'] ?? null;
$operations = [];
if ($value === null) {
    record($operations, ['kind' => 'delete', 'key' => $key], function () use ($key, $bucket) {
        $key === null
            ? coatcheck_call('kv.flush', ['bucket' => $bucket])
            : coatcheck_call('kv.del', ['key' => $key, 'bucket' => $bucket]);
        return [];
    });
} else {
    $read = fn () => ['value' => coatcheck_kv_get($key, $bucket)];
    $old = record($operations, ['key' => $key], $read)['value'] ?? null;
    $ttlMs = (int) $_GET['ttl_ms'];
    $swap = ['kind' => 'swap', 'key' => $key, 'old' => $old, 'value' => $value, 'ttl' => $ttlMs * 1_000_000];
    record($operations, $swap, function () use ($key, $value, $ttlMs, $old, $bucket) {
        $condition = $old === null ? ['nx' => true] : ['ifeq' => $old];
        $stored = coatcheck_call('kv.set', ['key' => $key, 'value' => $value, 'ttl_ms' => $ttlMs, 'bucket' => $bucket] + $condition);
        return $stored ? [] : ['outcome' => 'mismatch'];
    });
    record($operations, ['key' => $key], $read);
}
respond(['operations' => $operations]);
