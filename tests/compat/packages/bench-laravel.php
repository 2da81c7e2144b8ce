<?php

/**
 * Benchmarks warm reads through Laravel's cache repository, against its APCu and Redis drivers.
 *
 *     php -d extension=phpext-shim/modules/coatcheck.so -d apc.enable_cli=1 -d opcache.enable_cli=1 \
 *         tests/compat/packages/bench-laravel.php [ROUNDS]
 *
 * Short rounds are interleaved so that background load affects all drivers equally. Events are
 * disabled, because they would add the same time to each driver. Requires bin/coatcheck, APCu,
 * redis-server and phpredis. If COATCHECK_TEST_AGENT is set, the daemon is an agent of a cluster.
 */

declare(strict_types=1);

require __DIR__ . '/../../../composer/laravel/tests/bootstrap.php';

use Coatcheck\Client\Client;
use Coatcheck\Client\SimpleCache;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Laravel\Cache\CoatcheckRepository;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Illuminate\Cache\ApcStore;
use Illuminate\Cache\ApcWrapper;
use Illuminate\Cache\RedisStore;
use Illuminate\Cache\Repository;
use Illuminate\Redis\RedisManager;

const READS_PER_ROUND = 50;

$directory = getenv('COATCHECK_TEST_DIR');
$redis = "$directory/redis.sock";
$server = proc_open(['redis-server', '--port', '0', '--unixsocket', $redis, '--save', '', '--dir', $directory], [
    1 => ['file', '/dev/null', 'w'],
], $pipes);
Daemon::eventually('redis-server listens', fn () => @stream_socket_client("unix://$redis") !== false);

$client = Client::connect(Daemon::sharedSocket(), ['transport' => 'extension']);
$connections = new RedisManager(null, 'phpredis', ['default' => ['host' => $redis, 'port' => 0]]);
$caches = [
    'APCu' => new Repository(new ApcStore(new ApcWrapper(), 'bench')),
    'Redis' => new Repository(new RedisStore($connections, 'bench')),
    'coatcheck' => new CoatcheckRepository(new CoatcheckStore($client, 'bench')),
    'PSR-16' => new SimpleCache($client->bucket('bench')),
];
$createRows = static fn (int $count) => array_map(
    static fn (int $id) => ['id' => $id, 'title' => "Product $id", 'sku' => md5("$id"), 'price' => $id + 0.5],
    range(1, $count),
);
$keys = array_map(static fn (int $n) => "key$n", range(1, 10));
$values = array_fill_keys(['small', ...$keys], str_repeat('v', 200))
    + ['integer' => 7, 'rows' => $createRows(100), 'page' => substr(json_encode($createRows(2000)), 0, 100_000)];
foreach ($caches as $cache) {
    $cache->setMultiple($values, 3600);
    if ($cache instanceof Repository) {
        $cache->tags(['a', 'b'])->put('small', $values['small'], 3600);
    }
}

$workloads = [
    'get, 200 B' => static fn ($cache) => $cache->get('small'),
    'get, integer' => static fn ($cache) => $cache->get('integer'),
    'get, miss' => static fn ($cache) => $cache->get('missing'),
    'get, 100 rows' => static fn ($cache) => $cache->get('rows'),
    'get, 100 KB' => static fn ($cache) => $cache->get('page'),
    'many, 10 keys' => static fn ($cache) => $cache->getMultiple($keys),
    'get, two tags' => static fn ($cache) => $cache->tags(['a', 'b'])->get('small'),
];
foreach ($workloads as $workload => $read) {
    $times = [];
    for ($round = 0; $round < (int) ($argv[1] ?? 201); $round++) {
        foreach ($caches as $name => $cache) {
            if ($cache instanceof SimpleCache && str_contains($workload, 'tags')) {
                continue;
            }
            $read($cache); // warms the CPU caches after the previous driver
            $startedAt = hrtime(true);
            for ($i = 0; $i < READS_PER_ROUND; $i++) {
                $read($cache);
            }
            $times[$name][] = (hrtime(true) - $startedAt) / READS_PER_ROUND / 1000;
        }
    }
    printf('%-14s', $workload);
    foreach ($times as $name => $samples) {
        sort($samples);
        $times[$name] = $samples[intdiv(count($samples), 2)];
        printf('  %s %6.2f us', $name, $times[$name]);
    }
    printf("  (coatcheck: %.2f of APCu)\n", $times['coatcheck'] / $times['APCu']);
}
proc_terminate($server);
proc_close($server);
