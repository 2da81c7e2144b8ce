<?php

/*
 * Usage: scenarios.php SCENARIO SOCKET. Prints the scenario's result as JSON; see SwooleTest.
 *
 * The namespace selects the stream functions of replay.php, if Swoole is not loaded.
 */

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Client;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\ConnectionException;
use Coatcheck\UnavailableException;
use Swoole\Coroutine as Co;
use Swoole\Coroutine\System;
use Swoole\Event;

use function Swoole\Coroutine\run;

require __DIR__ . '/../autoload.php';
if (!extension_loaded('swoole')) {
    require __DIR__ . '/replay.php';
}

[, $scenario, $socket] = $argv;
ini_set('coatcheck.socket', $socket);
ini_set('coatcheck.timeout_ms', '60000');
$client = Client::connect($socket, ['timeout' => 60]);

/** Runs the callback in $count coroutines, and returns their results. */
$concurrently = static function (int $count, \Closure $callback, int $hooks = SWOOLE_HOOK_ALL): array {
    $results = [];
    Co::set(['hook_flags' => $hooks, 'log_level' => SWOOLE_LOG_ERROR]);
    run(static function () use ($count, $callback, &$results): void {
        foreach (range(0, $count - 1) as $index) {
            Co::create(static function () use ($callback, $index, &$results): void {
                $results[$index] = $callback($index);
            });
        }
    });
    ksort($results);
    return $results;
};
$until = static function (\Closure $condition): void {
    while (!$condition()) {
        Co::sleep(0.001);
    }
};
$reasonOf = static function (\Closure $request): string {
    try {
        $request();
        return 'accepted';
    } catch (UnavailableException $exception) {
        return $exception->getReason();
    }
};

echo json_encode(match ($scenario) {
    'runtime' => [Co::getCid(), ...$concurrently(1, static function () use ($socket): array {
        $server = stream_socket_server("unix://$socket.unread");
        $stream = stream_socket_client("unix://$socket.unread");
        $other = stream_socket_client("unix://$socket.unread");
        stream_set_blocking($stream, false);
        stream_set_blocking($other, false);
        stream_set_timeout($other, 0, 1_000);
        $bytes = str_repeat('x', 16 << 20);
        return [
            'type' => stream_get_meta_data($stream)['stream_type'],
            'empty buffer' => System::waitEvent($stream, SWOOLE_EVENT_WRITE, 0) === SWOOLE_EVENT_WRITE,
            'partial fwrite' => (int) @fwrite($stream, $bytes), // 0 or false, depending on a stale errno
            'full buffer' => System::waitEvent($stream, SWOOLE_EVENT_WRITE, 0),
            'partial sendto' => ($sent = stream_socket_sendto($other, $bytes)) > 0 && $sent < strlen($bytes),
            'read timeout' => @stream_socket_recvfrom($other, 1),
            'exists' => [Co::exists(Co::getCid()), Co::exists(Co::create(static fn () => null))],
        ];
    })],

    'values' => $concurrently(3, static function (int $index) use ($client): int {
        $intact = 0;
        foreach (range(1, 10) as $round) {
            $value = random_bytes(250_000 * $round);
            $client->set("key$index", $value);
            $intact += (int) ($client->get("key$index") === $value);
        }
        return $intact;
    }),

    'pipeline' => $concurrently(2, static function () use ($client): int {
        $value = random_bytes(100_000);
        $key = bin2hex(random_bytes(4));
        $pair = [['kv.set', ['key' => $key, 'value' => $value]], ['kv.get', ['key' => $key]]];
        return count(array_keys($client->pipeline(array_merge(...array_fill(0, 40, $pair))), $value, true));
    }),

    'locks' => [
        count($concurrently(30, static fn () => $client->lock('counter')->run(static function () use ($client): void {
            $count = (int) $client->call('kv.get', ['key' => 'counter']);
            Co::sleep(0.001);
            $client->set('counter', (string) ($count + 1));
        }))),
        $client->get('counter'),
        $client->heldLocks(),
        Daemon::eventually('surplus connections are closed', static fn () => $client->status()['connections'] < 20),
    ],

    'sessions' => [
        count($concurrently(10, static function (int $index) use ($client): void {
            $session = $client->openSession('id', "token$index", waitSeconds: 30);
            Co::sleep(0.001);
            $client->commitSession('id', $session->fencingToken, "{$session->data}x", 60, "token$index");
        })),
        $client->openSession('id')->data,
        $client->heldLocks(),
    ],

    'end request' => $concurrently(1, static function () use ($client, $until): array {
        $acquire = static fn (string $name) => $client->acquireLock($name, 'token', null, bound: true);
        $ended = Co::create(static fn () => $acquire('ended'));
        $until(static fn () => !Co::exists($ended));
        $acquire('running');
        $child = Co::create(static function () use ($client, $acquire): void {
            $acquire('own');
            $client->openSession('own', 'token');
            Client::endRequest();
        });
        $until(static fn () => !Co::exists($child));
        return array_column($client->heldLocks(), 'name');
    }),

    'handover' => (static function () use ($client, $concurrently): array {
        [$outer, $inner] = [$client->lock('outer'), $client->lock('inner')];
        $outer->acquire();
        $concurrently(1, static fn () => [$outer->release(), $inner->acquire()]);
        $held = array_column($client->heldLocks(), 'name');
        $inner->release();
        return [$held, $client->heldLocks()];
    })(),

    'without hooks' => $concurrently(2, static function () use ($client, $reasonOf): string {
        $lock = $client->lock('lock');
        return $reasonOf(static fn () => $lock->run(static fn () => Co::sleep(0.001)));
    }, hooks: 0),

    'reader without hooks' => $concurrently(2, static function (int $index) use ($client, $reasonOf): string {
        return $reasonOf(static function () use ($client, $index): void {
            if ($index === 0) {
                $client->openSession('session', 'token');
                Co::sleep(0.001);
            } else {
                $client->openSession('session', waitSeconds: 1, readOnly: true);
            }
        });
    }, hooks: 0),

    'sleep hook' => $concurrently(3, static function (int $index) use ($client): bool {
        $client->acquireLock('lock', "token$index", 60, 5);
        Co::sleep(0.001);
        return $client->releaseLock('lock', "token$index");
    }, hooks: SWOOLE_HOOK_SLEEP),

    'end request outside' => (static function () use ($client): array {
        $held = [];
        Co::create(static function () use ($client, &$held): void {
            $client->acquireLock('running', 'token', null, bound: true);
            Co::sleep(0.001);
            $held[] = array_column($client->heldLocks(), 'name');
        });
        $client->acquireLock('outside', 'token', null, bound: true);
        Client::endRequest();
        Event::wait();
        return $held;
    })(),

    'signals' => (static function () use ($client, $concurrently, $until): array {
        pcntl_async_signals(true);
        pcntl_signal(SIGUSR1, static fn () => throw new \DomainException());
        $client->acquireLock('lock', 'holder', 60);
        return $concurrently(2, static function (int $index) use ($client, $until): string {
            try {
                if ($index === 0) {
                    $client->lock('lock')->run(static fn () => null);
                    return 'granted';
                }
                $until(static fn () => $client->status()['waiters'] === 1);
                posix_kill(getmypid(), SIGUSR1);
                return 'not interrupted';
            } catch (\DomainException) {
                return 'interrupted';
            } finally {
                $client->releaseLock('lock', 'holder');
            }
        });
    })(),

    'interrupted waiter' => $concurrently(1, static function () use ($client, $until): array {
        pcntl_async_signals(true);
        pcntl_signal(SIGUSR1, static fn () => throw new \DomainException());
        $client->set('key', 'value');
        $client->acquireLock('lock', 'holder', 60);
        $client->acquireLock('held', 'token', null, 1, bound: true);
        Co::create(static function () use ($client, $until): void {
            $until(static fn () => $client->status()['waiters'] === 1);
            pcntl_async_signals(false); // so that the signal stays pending until the waiter resumes
            posix_kill(getmypid(), SIGUSR1);
            pcntl_async_signals(true);
        });
        try {
            $client->acquireLock('lock', 'waiter', 60, 30);
        } catch (\DomainException) {
            $until(static fn () => $client->status()['waiters'] === 0);
        }
        return [$client->releaseLock('held', 'token'), $client->call('kv.get', ['key' => 'key']), $client->status()['waiters']];
    }),

    'descriptor limit' => $concurrently(1, static function () use ($client, $until): array {
        $client->acquireLock('lock', 'holder', 60, 1);
        $reasonsOfFailures = [];
        $grants = 0;
        // The autoloader needs a descriptor, too.
        array_map(class_exists(...), [ConnectionException::class, ExceptionFactory::class, TransportException::class]);
        $limit = count(scandir('/dev/fd')) + 25;
        posix_setrlimit(POSIX_RLIMIT_NOFILE, $limit, $limit);
        foreach (range(1, 50) as $index) {
            Co::create(static function () use ($client, $index, &$reasonsOfFailures, &$grants): void {
                try {
                    $client->acquireLock('lock', "token$index", 60, 5);
                    $grants += (int) $client->releaseLock('lock', "token$index");
                } catch (ConnectionException $exception) {
                    $reasonsOfFailures[] = $exception->getMessage();
                }
            });
        }
        $isReleased = $client->releaseLock('lock', 'holder');
        $until(static function () use (&$reasonsOfFailures, &$grants): bool {
            return count($reasonsOfFailures) + $grants === 50;
        });
        return [$isReleased, $grants > 10, str_contains($reasonsOfFailures[0], 'open files')];
    }),

    'burst' => (static function () use ($client, $concurrently): array {
        $leader = $client->lock('leader', workerScoped: true);
        $concurrently(1, static fn () => $leader->acquire());
        $concurrently(40, static fn () => $client->lock('lock')->run(static fn () => Co::sleep(0.001)));
        Daemon::eventually('surplus connections are closed', static fn () => $client->status()['connections'] < 21);
        return [$leader->isHeld()];
    })(),

    'functions' => $concurrently(1, static fn () => [
        $reasonOf(static fn () => coatcheck_call('lock.acquire', ['name' => 'lock', 'token' => 'token'])),
        $reasonOf(static fn () => coatcheck_call('lock.acquire', ['name' => 'lock', 'token' => 'other', 'wait_ms' => 1000])),
    ]),

    // The test restarts the daemon while ten coroutines hold locks.
    'restart' => $concurrently(10, static function (int $index) use ($client, $socket, $until): bool {
        $lock = $client->lock("lock$index");
        $lock->acquire();
        $until(static fn () => file_exists("$socket.restarted"));
        $isHeld = $lock->isHeld();
        $lock->release(); // before PHP 8.4, the replay's Fibers cannot yield in a destructor
        return $isHeld;
    }),
});
