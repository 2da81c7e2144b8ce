<?php

/**
 * Stores incompressible 1 KiB sessions using pipelines.
 *
 *     php memory.php API SESSIONS REDIS-SOCKET
 *
 * API is coatcheck or phpredis. Prints how many sessions were stored.
 */

declare(strict_types=1);

[, $api, $sessions, $socket] = $argv;
$redis = new Redis();
$redis->connect($socket);

/** Stores one session per ID and returns the number of successful writes. */
$store = match ($api) {
    'coatcheck' => fn (array $ids): int => count(array_filter(coatcheck_pipeline(array_map(fn ($id) => [
        'session.commit', ['id' => $id, 'data' => random_bytes(1024), 'ttl_ms' => 86_400_000],
    ], $ids)), fn ($response) => $response['stored'])),
    'phpredis' => function (array $ids) use ($redis): int {
        $pipeline = $redis->multi(Redis::PIPELINE);
        foreach ($ids as $id) {
            $pipeline->setex("PHPREDIS_SESSION:$id", 86_400, random_bytes(1024));
        }
        return count(array_filter($pipeline->exec()));
    },
};
$stored = 0;
for ($i = 0; $i < $sessions; $i += 250) {
    $stored += $store(array_map(fn ($n) => sprintf('%032d', $n), range($i, $i + 249)));
}
echo json_encode($stored);
