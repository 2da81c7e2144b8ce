<?php

// Sends the transactions of Laravel's putMany() and of Drupal's cache, and prints their results.
// Arguments: the socket, and "phpredis" or "predis".

declare(strict_types=1);

require 'Predis/autoload.php';
require 'Illuminate/autoload.php';

[, $socket, $client] = $argv;
$server = $client === 'predis' ? ['scheme' => 'unix', 'path' => $socket] : ['host' => $socket, 'port' => 0];
$cache = new Illuminate\Cache\RedisStore(new Illuminate\Redis\RedisManager(null, $client, ['default' => $server]));
$redis = $cache->connection()->client();
$keys = array_map(static fn (int $n) => "$client:$n", range(1, 100));

$transact = static function (Closure $queue) use ($redis, $keys): array {
    $redis->multi();
    array_map($queue, $keys);
    return $redis->exec();
};

echo json_encode([
    $cache->putMany(array_combine($keys, $keys), 600),
    $cache->many($keys),
    $transact(static fn (string $key) => $redis->get($key)),
    $transact(static function (string $key) use ($redis): void {
        $redis->hset("entry:$key", 'data', str_repeat($key, 3000));
        $redis->expire("entry:$key", 600);
    }),
    md5(json_encode($transact(static fn (string $key) => $redis->hgetall("entry:$key")))),
    $transact(static fn (string $key) => $redis->incr("tag:$key")),
    $transact(static fn (string $key) => $redis->del($key, "entry:$key")),
]);
