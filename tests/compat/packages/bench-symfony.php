<?php

/**
 * Compares warm reads of the Symfony cache adapters with Symfony's APCu and Redis adapters.
 *
 *     php tests/compat/packages/bench-symfony.php [ROUNDS]
 *
 * Short batches are interleaved so that background load affects all backends equally. Requires
 * bin/coatcheck, the extension, APCu, OPcache, redis-server and phpredis.
 */

declare(strict_types=1);

require dirname(__DIR__, 3) . '/composer/symfony/tests/autoload.php';

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Symfony\Component\Cache\Adapter\AdapterInterface;
use Symfony\Component\Cache\Adapter\ApcuAdapter;
use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;
use Symfony\Component\Cache\Adapter\TagAwareAdapter;
use Symfony\Component\Filesystem\Filesystem;

const BATCH_SIZE = 20;

/**
 * Stores the item, and prints the duration of $read on each pool. The first decile is used, because
 * preemption inflates the longer batches more often than the shorter ones.
 *
 * @param array<string, AdapterInterface> $pools
 * @param list<string> $tags
 */
function compareReads(string $label, array $pools, mixed $value, Closure $read, int $rounds, array $tags = []): void
{
    foreach ($pools as $pool) {
        foreach (range(0, 9) as $i) {
            $item = $pool->getItem("key$i")->set($value);
            $pool->save($tags === [] ? $item : $item->tag($tags));
        }
    }
    usleep(1_100_000); // the near cache skips keys that changed in the last second
    $times = [];
    for ($round = 0; $round < $rounds; $round++) {
        foreach ($pools as $backend => $pool) {
            $read($pool) || throw new RuntimeException("$label: $backend missed");
            $startedAt = hrtime(true);
            for ($i = 0; $i < BATCH_SIZE; $i++) {
                $read($pool);
            }
            $times[$backend][] = (hrtime(true) - $startedAt) / BATCH_SIZE / 1000;
        }
    }
    printf('%-26s', $label);
    foreach ($times as $backend => $values) {
        sort($values);
        $times[$backend] = $values[intdiv($rounds, 10)];
        printf('%s %7.2f us   ', $backend, $times[$backend]);
    }
    printf("%.2f of APCu\n", $times['coatcheck'] / $times['APCu']);
}

function runBenchmarks(string $redisSocket, int $rounds): void
{
    $client = Client::connect(options: ['transport' => 'extension']);
    $redis = RedisAdapter::createConnection("redis://$redisSocket");
    $plain = [
        'APCu' => new ApcuAdapter('plain'),
        'coatcheck' => new CoatcheckAdapter($client, 'plain'),
        'Redis' => new RedisAdapter($redis, 'plain'),
    ];
    $tagged = [
        'APCu' => new TagAwareAdapter(new ApcuAdapter('tagged')),
        'coatcheck' => new CoatcheckTagAwareAdapter($client, 'tagged'),
        'Redis' => new RedisTagAwareAdapter($redis, 'tagged'),
    ];
    $text = str_repeat('v', 200);
    $rows = array_map(static fn (int $id) => ['id' => $id, 'name' => "Product $id", 'hash' => sha1("$id")], range(1, 110));
    $keys = array_map(static fn (int $i) => "key$i", range(0, 9));
    $miss = static fn () => false;
    $getItem = static fn ($pool) => $pool->getItem('key0')->isHit();
    $getItems = static fn ($pool) => iterator_to_array($pool->getItems($keys))['key9']->isHit();

    compareReads('getItem, 200 B', $plain, $text, $getItem, $rounds);
    compareReads('getItem, integer', $plain, 42, $getItem, $rounds);
    compareReads('getItem, small array', $plain, $rows[0], $getItem, $rounds);
    compareReads('getItem, 12 KB array', $plain, $rows, $getItem, $rounds);
    compareReads('getItem, 100 KB string', $plain, bin2hex(random_bytes(50_000)), $getItem, $rounds);
    compareReads('get, 200 B', $plain, $text, static fn ($pool) => $pool->get('key0', $miss), $rounds);
    compareReads('hasItem, 200 B', $plain, $text, static fn ($pool) => $pool->hasItem('key0'), $rounds);
    compareReads('getItems, 10 x 200 B', $plain, $text, $getItems, $rounds);
    compareReads('getItems, 10 small arrays', $plain, $rows[0], $getItems, $rounds);
    compareReads('getItem, 200 B, two tags', $tagged, $text, $getItem, $rounds, ['red', 'blue']);
}

if (($argv[1] ?? '') === 'child') {
    runBenchmarks($argv[2], (int) $argv[3]);
    exit;
}

$root = dirname(__DIR__, 3);
$directory = sys_get_temp_dir() . '/coatcheck-bench-' . getmypid();
mkdir($directory);
putenv("COATCHECK_TEST_DIR=$directory");
putenv("COATCHECK_TEST_DAEMON=$root/bin/coatcheck");
$daemon = Daemon::start();
$redis = "$directory/redis.sock";
$server = proc_open(['redis-server', '--port', '0', '--unixsocket', $redis, '--save', ''], [1 => ['file', '/dev/null', 'w']], $pipes);
Daemon::eventually('redis-server listens', fn () => @stream_socket_client("unix://$redis") !== false);
$status = proc_close(proc_open([
    PHP_BINARY, "-dextension=$root/phpext-shim/modules/coatcheck.so", "-dcoatcheck.socket=$daemon->socket",
    '-dapc.enable_cli=1', '-dopcache.enable_cli=1', '-dopcache.file_update_protection=0', '-dzend.assertions=-1',
    __FILE__, 'child', $redis, $argv[1] ?? '101',
], [], $pipes));
proc_terminate($server);
proc_close($server);
unset($daemon);
(new Filesystem())->remove($directory);
exit($status);
