<?php

/** Sends a command that exceeds the limits, and prints its error and the result of the next command. */

declare(strict_types=1);

$redis = new Redis();
$redis->connect($argv[1]);
$redis->set('page', 'stale');
try {
    $redis->set('large', str_repeat('x', 17 << 20));
} catch (RedisException $e) {
    echo strtok($e->getMessage(), ' '), ', ';
}
echo 'deleted ', (int) $redis->del('page');
