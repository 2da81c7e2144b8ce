<?php

/**
 * Shows why releasing a lock must check the token. A's lease expires while it sleeps, B acquires
 * the lock, and then A releases it. `del` deletes B's lock; `del_if_eq` does not.
 *
 *     curl -s 'localhost:8131/lock.php?release=del'
 *     curl -s 'localhost:8131/lock.php?release=del_if_eq'
 */

declare(strict_types=1);

header('Content-Type: text/plain; charset=utf-8');
header('Cache-Control: no-store');

$release = $_GET['release'] ?? 'del_if_eq';
if (!in_array($release, ['del', 'del_if_eq'], true)) {
    http_response_code(400);
    exit("release must be del or del_if_eq\n");
}

function printStep(string $label, mixed $result): void
{
    printf("%-24s %s\n", $label . ':', var_export($result, true));
}

// A unique lock name keeps concurrent visitors independent.
$lock = 'demo:lock:' . bin2hex(random_bytes(8));

printStep('A acquires (1s TTL)', ephpm_kv_setnx($lock, 'A', 1));
usleep(1_200_000);
printStep('B acquires (30s TTL)', ephpm_kv_setnx($lock, 'B', 30));
printStep(
    "A releases with $release",
    $release === 'del' ? ephpm_kv_del($lock) : ephpm_kv_del_if_eq($lock, 'A')
);
printStep('C tries to acquire', ephpm_kv_setnx($lock, 'c', 30));
printStep('lock holder now', ephpm_kv_get($lock));

ephpm_kv_del($lock);
