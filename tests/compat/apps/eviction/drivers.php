<?php

/**
 * Gives the frameworks' cache drivers one interface. An owner is a WordPress group or a tag, and
 * `get` returns a string only for a hit.
 */

declare(strict_types=1);

use Coatcheck\Client\Client;
use Coatcheck\Laravel\Cache\CoatcheckRepository;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Coatcheck\WordPress\Connection;
use Coatcheck\WordPress\ObjectCache;
use Coatcheck\WordPress\Settings;
use Illuminate\Cache\RedisStore;
use Illuminate\Cache\Repository;
use Illuminate\Redis\RedisManager;
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\TagAwareAdapter;

const TTL_SECONDS = 3600;

/** @return array{get: Closure, set: Closure, invalidate?: Closure} */
function openWordPress(bool $isRedis, string $socket): array
{
    if ($isRedis) { // no distribution packages the redis-cache plugin, which also stores one string per entry
        $redis = new Redis();
        $redis->connect($socket);
        return [
            'get' => static fn (string $owner, string $key) => $redis->get("wp:$owner:$key"),
            'set' => static fn (string $owner, array $values) => $redis->mset(
                array_combine(array_map(static fn (string $key) => "wp:$owner:$key", array_keys($values)), $values),
            ),
        ];
    }
    require __DIR__ . '/../../packages/bootstrap.php';
    $cache = new ObjectCache(new Connection(new Settings("unix://$socket?timeout=60&connect_timeout=60", 'shop')));
    return [
        'get' => static fn (string $owner, string $key) => $cache->get($key, $owner),
        'set' => static fn (string $owner, array $values) => !in_array(false, $cache->set_multiple($values, $owner)),
        'invalidate' => $cache->flush_group(...),
    ];
}

/** @return array{get: Closure, set: Closure, invalidate: Closure} */
function openLaravel(bool $isRedis, string $socket): array
{
    require __DIR__ . '/../laravel/autoload.php';
    $connections = ['default' => ['host' => $socket, 'port' => 0]];
    $cache = $isRedis
        ? new Repository(new RedisStore(new RedisManager(null, 'phpredis', $connections), 'shop'))
        : new CoatcheckRepository(new CoatcheckStore(Client::connect($socket), 'shop'));
    return [
        'get' => static fn (string $owner, string $key) => $cache->tags([$owner])->get($key),
        'set' => static fn (string $owner, array $values) => $cache->tags([$owner])->putMany($values, TTL_SECONDS),
        'invalidate' => static fn (string $owner) => $cache->tags([$owner])->flush(),
    ];
}

/** @return array{get: Closure, set: Closure, invalidate: Closure} */
function openSymfony(bool $isRedis, string $socket): array
{
    require __DIR__ . '/../symfony/autoload.php';
    $pool = $isRedis // RedisTagAwareAdapter refuses allkeys-lru
        ? new TagAwareAdapter(new RedisAdapter(RedisAdapter::createConnection("redis://$socket"), 'shop'))
        : new CoatcheckTagAwareAdapter(Client::connect($socket), 'shop');
    return [
        'get' => static fn (string $owner, string $key) => $pool->getItem($key)->get(),
        'set' => static function (string $owner, array $values) use ($pool): bool {
            foreach ($pool->getItems(array_keys($values)) as $key => $item) {
                $pool->saveDeferred($item->set($values[$key])->tag($owner)->expiresAfter(TTL_SECONDS));
            }
            return $pool->commit();
        },
        'invalidate' => static fn (string $owner) => $pool->invalidateTags([$owner]),
    ];
}
