<?php

// Exercises Laravel's stock Redis cache and lock. Argument: the endpoint's socket.

declare(strict_types=1);

use Illuminate\Cache\RedisStore;
use Illuminate\Cache\Repository;
use Illuminate\Container\Container;
use Illuminate\Contracts\Cache\LockTimeoutException;
use Illuminate\Redis\RedisManager;

require 'Illuminate/Container/autoload.php';
require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';
require __DIR__ . '/check.php';

$redis = new RedisManager(new Container(), 'phpredis', [
    'default' => ['host' => $argv[1], 'port' => 0, 'database' => 1],
    'options' => ['prefix' => 'shop_'],
]);
$store = new RedisStore($redis, 'cache');
$cache = new Repository($store);

assert_same('put', true, $cache->put('k', ['a' => 1], 100));
assert_same('putMany', true, $cache->putMany(['x' => 'one', 'y' => [2]], 100));
assert_same('many', ['x' => 'one', 'y' => [2], 'z' => null], $cache->many(['x', 'y', 'z']));
assert_same('add of a new key', true, $cache->add('added', 'first', 100));
assert_same('add of an existing key', false, $cache->add('added', 'second', 100));
assert_same('ttl after add', 100, $redis->connection()->ttl('cache:added'));
assert_same('increment of a missing key', 1, $cache->increment('new'));

$lock = $store->lock('job', 100);
assert_same('acquire', true, $lock->get());
assert_same('lock TTL', 100, $redis->connection()->ttl('cache:job'));
$other = $store->lock('job', 100);
assert_same('acquire while held', false, $other->get());
assert_same('release by a non-owner', false, $other->release());
assert_same('still held', false, $other->get());
assert_same('release', true, $lock->release());
assert_same('release again', false, $lock->release());
assert_same('after release', true, $other->get());
assert_same('release by another process', true, $store->restoreLock('job', $other->owner())->release());
$forever = $store->lock('forever');
assert_same('acquire without expiry', true, $forever->get());
assert_same('lock TTL', -1, $redis->connection()->ttl('cache:forever'));
try {
    $store->lock('forever', 10)->block(0);
    assert_same('block', 'an exception', 'none');
} catch (LockTimeoutException) {
}
$store->lock('forever')->forceRelease();
assert_same('after forceRelease', true, $store->lock('forever', 10)->get(fn () => true));

$results = $redis->connection()->transaction(function ($multi) {
    $multi->set('t', 'v');
    $multi->incr('counter');
});
assert_same('transaction', [true, 1], $results);
assert_same('flush', true, $store->flush());
assert_same('after flush', null, $cache->get('k'));
echo 'ok';
