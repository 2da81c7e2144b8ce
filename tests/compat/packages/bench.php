<?php

/**
 * Benchmarks a get and a locked session cycle on each transport, against phpredis.
 *
 *     php tests/compat/packages/bench.php [ROUNDS]
 *
 * Each measurement runs in its own process, and rounds are interleaved so that background load
 * affects all backends equally. Requires bin/coatcheck, the extension, redis-server and phpredis.
 */

declare(strict_types=1);

require __DIR__ . '/bootstrap.php';

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;

const CYCLES = 2000;
const VALUE_BYTES = 200;

/**
 * @return callable(): mixed the operation to measure
 */
function createOperation(string $workload, string $backend, string $socket, string $redis): callable
{
    if ($workload === 'cycle') {
        return createSessionCycle($backend, $socket);
    }
    if ($backend === 'phpredis') {
        $connection = new Redis();
        $connection->connect($redis);
        $connection->set('key', str_repeat('v', VALUE_BYTES));
        return static fn () => $connection->get('key');
    }
    $client = Client::connect($socket, ['transport' => $backend]);
    $client->set('key', str_repeat('v', VALUE_BYTES));
    return $backend === 'extension' ? static fn () => coatcheck_kv_get('key') : static fn () => $client->get('key');
}

/** @return callable(): void */
function createSessionCycle(string $backend, string $socket): callable
{
    if ($backend === 'stream') {
        Coatcheck\Session\register(['socket' => $socket, 'transport' => 'stream']);
    }
    return static function (): void {
        session_id('benchmark');
        session_start();
        $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
        session_write_close();
    };
}

/**
 * Returns the median duration of the operation in microseconds.
 */
function measure(callable $operation): float
{
    $times = [];
    for ($i = 0; $i < CYCLES; $i++) {
        $startedAt = hrtime(true);
        $operation();
        $times[] = hrtime(true) - $startedAt;
    }
    sort($times);
    return $times[intdiv(CYCLES, 2)] / 1000;
}

function measureInSubprocess(string $workload, string $backend, string $socket, string $redis): float
{
    $ini = [
        'extension' => dirname(__DIR__, 3) . '/phpext-shim/modules/coatcheck.so',
        'coatcheck.socket' => $socket,
        'session.use_cookies' => '0',
        'session.cache_limiter' => '',
    ];
    $ini += match (true) {
        $workload === 'get' => [],
        $backend === 'extension' => ['session.save_handler' => 'coatcheck', 'session.save_path' => ''],
        $backend === 'phpredis' => [
            'session.save_handler' => 'redis', 'session.save_path' => "unix://$redis", 'redis.session.locking_enabled' => '1',
        ],
        default => [],
    };
    $command = [PHP_BINARY];
    foreach ($ini as $name => $value) {
        array_push($command, '-d', "$name=\"$value\"");
    }
    $process = proc_open([...$command, __FILE__, 'child', $workload, $backend, $socket, $redis], [1 => ['pipe', 'w']], $pipes);
    return (float) stream_get_contents($pipes[1]);
}

if (($argv[1] ?? '') === 'child') {
    ob_start();
    $microseconds = measure(createOperation(...array_slice($argv, 2)));
    ob_end_clean();
    exit(sprintf('%.3f', $microseconds));
}

$directory = sys_get_temp_dir() . '/coatcheck-bench-' . getmypid();
mkdir($directory);
putenv("COATCHECK_TEST_DIR=$directory");
putenv('COATCHECK_TEST_DAEMON=' . dirname(__DIR__, 3) . '/bin/coatcheck');
$daemon = Daemon::start(['COATCHECK_DATA' => "$directory/data"]);
$redis = "$directory/redis.sock";
$server = proc_open(['redis-server', '--port', '0', '--unixsocket', $redis, '--save', '', '--dir', $directory], [
    1 => ['file', '/dev/null', 'w'],
], $pipes);
Daemon::eventually('redis-server listens', fn () => @stream_socket_client("unix://$redis") !== false);

$rounds = (int) ($argv[1] ?? 9);
foreach (['get', 'cycle'] as $workload) {
    $times = [];
    for ($round = 0; $round < $rounds; $round++) {
        foreach (['phpredis', 'extension', 'stream'] as $backend) {
            $times[$backend][] = measureInSubprocess($workload, $backend, $daemon->socket, $redis);
        }
    }
    foreach ($times as $backend => $values) {
        sort($values);
        $times[$backend] = $values[intdiv(count($values), 2)];
    }
    foreach ($times as $backend => $time) {
        printf(
            "%-6s %-10s %7.1f us   %.2f of phpredis   %.2f of the extension\n",
            $workload,
            $backend,
            $time,
            $time / $times['phpredis'],
            $time / $times['extension'],
        );
    }
}
proc_terminate($server);
proc_close($server);
unset($daemon);
array_map(unlink(...), array_filter(glob("$directory/{,*/}*", GLOB_BRACE), static fn ($path) => !is_dir($path)));
array_map(rmdir(...), [...glob("$directory/*", GLOB_ONLYDIR), $directory]);
