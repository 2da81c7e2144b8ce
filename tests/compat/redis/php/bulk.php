<?php

// Sends long pipelines and large commands. Arguments: the socket, "phpredis" or "Predis", and a scenario.

declare(strict_types=1);

require __DIR__ . '/check.php';
require 'Predis/autoload.php';

[, $socket, $client, $scenario] = $argv;
if ($scenario === 'pipeline beyond the quota') {
    ini_set('default_socket_timeout', '8'); // below the daemon's write timeout
}
if ($client === 'phpredis') {
    $redis = new Redis();
    $redis->connect($socket);
} else {
    $redis = new Predis\Client(['scheme' => 'unix', 'path' => $socket, 'database' => 3]);
}
$redis->select(3);
$page = str_repeat('p', 2048);
$redis->set('page', $page);

function run_pipeline(Redis|Predis\Client $redis, Closure $queue): mixed
{
    $pipeline = $redis->pipeline();
    $queue($pipeline);
    return $redis instanceof Redis ? $pipeline->exec() : $pipeline->execute();
}

/** Prints "ok", or the prefix of the error that $call throws. */
function print_outcome(Closure $call): void
{
    try {
        $call();
        echo 'ok ';
    } catch (RedisException | Predis\PredisException $e) {
        echo strtok($e->getMessage(), ' '), ' ';
    }
}

switch ($scenario) {
    case 'long pipeline':
        $redis->del('counter');
        $replies = run_pipeline($redis, static function ($pipeline): void {
            for ($i = 1; $i <= 50_000; $i++) {
                $i % 100 === 0 ? $pipeline->incr('counter') : $pipeline->get('page');
            }
        });
        for ($i = 1; $i <= 50_000; $i++) {
            assert_same("reply $i", $i % 100 === 0 ? $i / 100 : $page, $replies[$i - 1] ?? null);
        }
        echo count($replies);
        break;
    case 'many keys':
        $keys = array_map(static fn (int $i) => md5('instance') . "/files/$i", range(1, 70_000));
        $redis->mset([$keys[0] => 'v', end($keys) => 'v']);
        echo $redis->del($keys);
        break;
    case 'oversized command':
        $large = str_repeat('x', 17 << 20);
        $calls = [
            static fn () => $redis->set('large', $large),
            static fn () => $redis->del(array_fill(0, 300_000, 'k')),
            static fn () => run_pipeline($redis, static fn ($pipeline) => $pipeline->set('a', 'v')->set('large', $large)->get('a')),
        ];
        foreach ($calls as $call) {
            print_outcome($call);
            assert_same('the database is still selected', true, $redis->get('page') === $page);
        }
        break;
    case 'pipeline beyond the quota':
        try {
            // phpredis reports a failed write with a notice, and returns false.
            $replies = @run_pipeline($redis, static function ($pipeline): void {
                for ($i = 0; $i < 100_000; $i++) {
                    $pipeline->get('page');
                }
            });
            assert_same('replies', false, $replies);
            assert_same('an unread reply answers the next command', false, @$redis->get('absent') === $page);
        } catch (RedisException | Predis\PredisException) {
            assert_same('the next command', true, $redis->get('page') === $page);
        }
        echo 'failed';
        break;
}
