<?php

// Calls Laravel's putMany() with 20 MB, and prints the results of the calls that follow it while another
// connection holds a lock. Arguments: the socket, and "phpredis" or "predis".

declare(strict_types=1);

require 'Predis/autoload.php';
require 'Illuminate/autoload.php';

[, $socket, $client] = $argv;
$server = $client === 'predis' ? ['scheme' => 'unix', 'path' => $socket] : ['host' => $socket, 'port' => 0];
$connect = static fn () => new Illuminate\Cache\RedisStore(new Illuminate\Redis\RedisManager(null, $client, ['default' => $server]), $client);
$cache = $connect();

$steps = [
    static fn () => $connect()->lock('report', 600)->get(),
    static fn () => $cache->putMany(array_fill(0, 1000, str_repeat('v', 20_000)), 600),
    static fn () => $cache->lock('report', 600)->get(),
    static fn () => $cache->put('key', 'value', 600),
    static fn () => (bool) $cache->connection()->discard(),
    static fn () => $cache->lock('report', 600)->get(),
    static fn () => $cache->put('key', 'value', 600),
];
foreach ($steps as $step) {
    try {
        echo json_encode($step()), ' ';
    } catch (Exception $e) {
        echo strtok($e->getMessage(), ' '), ' ';
    }
}
