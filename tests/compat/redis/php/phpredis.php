<?php

// Checks that phpredis decodes each reply type. compat_test.go already compares the replies with
// those of Redis, so one method per type suffices. Argument: the endpoint's socket.

declare(strict_types=1);

require __DIR__ . '/check.php';

$redis = new Redis();
assert_same('connect', true, $redis->connect($argv[1]));
assert_same('select', true, $redis->select(2));
assert_same('set', true, $redis->set('k', 'w', ['nx', 'ex' => 100]));
assert_same('get of a missing key', false, $redis->get('missing'));
assert_same('ttl', 100, $redis->ttl('k'));
assert_same('incrByFloat', 10.5, $redis->incrByFloat('n', 10.5));
assert_same('mget', ['w', false], $redis->mget(['k', 'c']));
assert_same('type', Redis::REDIS_STRING, $redis->type('k'));
assert_same('hMSet', true, $redis->hMSet('h', ['f' => 'v', 'n' => 1]));
assert_same('hMGet', ['f' => 'v', 'x' => false], $redis->hMGet('h', ['f', 'x']));
assert_same('hGetAll', ['f' => 'v', 'n' => '1'], $redis->hGetAll('h'));
assert_same('multi', [true, 'v', 1], $redis->multi()->set('m', 'v')->get('m')->del('m')->exec());
assert_same('pipeline', [true, 'v', 1], $redis->pipeline()->set('m', 'v')->get('m')->del('m')->exec());
assert_same('rawCommand', 1, $redis->rawCommand('DELIFEQ', 'k', 'w'));
$found = [];
$cursor = null;
while (($keys = $redis->scan($cursor, '*', 1000)) !== false) {
    $found = array_merge($found, $keys);
}
sort($found);
assert_same('scan', ['h', 'n'], $found);
assert_same('info', 0, $redis->info()['connected_slaves']);
assert_same('client', true, $redis->client('setname', 'me'));

$redis->setOption(Redis::OPT_SERIALIZER, Redis::SERIALIZER_PHP);
assert_same('set of an array', true, $redis->set('array', ['a' => [1, 2.5, null]]));
assert_same('get of an array', ['a' => [1, 2.5, null]], $redis->get('array'));
assert_same('close', true, $redis->close());
echo 'ok';
