<?php

/**
 * Stores entries of one kind, with the IDs from FIRST up to END.
 *
 *     php growth.php tags|buckets|sessions coatcheck|redis SOCKET FIRST END VALUE-BYTES
 *
 * With tags, each is a Laravel cache entry under a tag of its own. With buckets, each is the only value
 * of its bucket, whose name is a prefix of the key on Redis.
 */

declare(strict_types=1);

require __DIR__ . '/../compat/packages/bootstrap.php';
require 'Illuminate/autoload.php';

use Coatcheck\Client\Client;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Illuminate\Cache\RedisStore;
use Illuminate\Redis\RedisManager;

const TTL_SECONDS = 86_400;

[, $kind, $backend, $socket, $first, $end, $valueBytes] = $argv;
$connections = ['default' => ['host' => $socket, 'port' => 0]];
$redis = new RedisManager(null, 'phpredis', $connections);
$cache = match ($backend) {
    'coatcheck' => new CoatcheckStore(Client::connect($socket, ['transport' => 'extension']), 'shop'),
    'redis' => new RedisStore($redis, 'shop'),
};
$value = random_bytes((int) $valueBytes);
$entry = ['ttl_ms' => TTL_SECONDS * 1000];
$storeEntry = match ("$kind $backend") {
    'tags coatcheck', 'tags redis' => fn (int $id) => $cache->tags(["product:$id"])->put("details:$id", $value, TTL_SECONDS),
    'buckets coatcheck' => fn (int $id) => coatcheck_call('kv.set', $entry + ['bucket' => "product:$id", 'key' => "details:$id", 'value' => $value]),
    'buckets redis' => fn (int $id) => $redis->setex("product:$id:details:$id", TTL_SECONDS, $value),
    'sessions coatcheck' => fn (int $id) => coatcheck_call('session.commit', $entry + ['id' => md5("$id"), 'data' => $value])['stored'],
    'sessions redis' => fn (int $id) => $redis->setex('PHPREDIS_SESSION:' . md5("$id"), TTL_SECONDS, $value),
};
for ($id = (int) $first; $id < $end; $id++) {
    if (!$storeEntry($id)) {
        throw new RuntimeException("Failed to store entry $id");
    }
}
