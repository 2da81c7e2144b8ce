<?php

// Fills the store, and prints the outcomes of Laravel's putMany() with each client, the outcome of a write
// after WATCH, and the database that phpredis uses afterwards. Argument: the socket.

declare(strict_types=1);

require 'Predis/autoload.php';
require 'Illuminate/autoload.php';

function print_outcome(Closure $call): void
{
    try {
        echo json_encode($call()), ' ';
    } catch (Exception $e) {
        echo strtok($e->getMessage(), ' '), ' ';
    }
}

[, $socket] = $argv;
$redis = new Redis();
$redis->connect($socket, 0, 2, null, 0, 2);
$redis->select(3);
$redis->set('database', '3');
try {
    for ($i = 0; $redis->set("filler:$i", random_bytes(10_000)); $i++) {
        continue;
    }
} catch (RedisException) {
    // The store is full.
}
$large = random_bytes(500_000);
foreach (['predis' => ['scheme' => 'unix', 'path' => $socket], 'phpredis' => ['host' => $socket, 'port' => 0]] as $client => $server) {
    $cache = new Illuminate\Cache\RedisStore(new Illuminate\Redis\RedisManager(null, $client, ['default' => $server]));
    print_outcome(static fn () => $cache->putMany(['a' => $large, 'b' => $large], 600));
}
$redis->watch('a');
print_outcome(static fn () => $redis->multi()->set('a', $large)->exec());
$redis->discard();
echo $redis->get('database');
