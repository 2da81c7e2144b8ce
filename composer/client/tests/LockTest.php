<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\SpyTransport;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Lock;
use Coatcheck\LockLostException;
use PHPUnit\Framework\Attributes\Group;
use PHPUnit\Framework\Attributes\TestWith;
use PHPUnit\Framework\TestCase;

/**
 * Coatcheck\Lock across processes and restarts. The suite runs with and without the extension, and
 * so tests it over both transports. LockObjectCases has the cases within one process.
 */
final class LockTest extends TestCase
{
    private string $name;
    private Client $observer;

    protected function setUp(): void
    {
        $this->name = 'lock-' . bin2hex(random_bytes(6));
        $this->observer = Client::connect(Daemon::sharedSocket(), ['transport' => 'stream']);
    }

    protected function tearDown(): void
    {
        ini_set('coatcheck.socket', Daemon::sharedSocket());
    }

    public function testExtensionAndPolyfillHaveSameException(): void
    {
        $code = <<<'PHP'
            $class = Coatcheck\Exception::class;
            foreach (preg_grep('/^(?!__)|__construct/', get_class_methods($class)) as $name) {
                $method = new ReflectionMethod($class, $name);
                $api[] = "$name(" . implode(', ', $method->getParameters()) . "): {$method->getReturnType()}";
            }
            foreach (class_implements($class) as $interface) {
                $api[] = "implements $interface";
            }
            sort($api);
            echo implode("\n", $api);
            PHP;
        $run = static fn (string ...$arguments) => shell_exec(implode(' ', array_map(
            escapeshellarg(...),
            [PHP_BINARY, '-n', '-d', 'coatcheck.socket=' . Daemon::sharedSocket(), ...$arguments],
        )));
        $autoloader = var_export(__DIR__ . '/autoload.php', true);
        $native = $run('-d', 'extension=' . TestEnvironment::requireExtension(), '-r', $code);
        self::assertStringContainsString('getReason(): string', $native);
        self::assertSame($native, $run('-d', 'include_path=' . get_include_path(), '-r', "require $autoloader; $code"));
    }

    public function testClientDoesNotCoerceTtlToMode(): void
    {
        $this->expectException(\TypeError::class);
        // Calls made by internal functions ignore strict_types.
        array_map($this->observer->lock(...), [$this->name], [30]);
    }

    public function testTryAcquireThrowsIfTheDaemonIsUnreachable(): void
    {
        Thrown::by(self::connect('/nonexistent')->lock('a')->tryAcquire(...), \Coatcheck\ConnectionException::class);
    }

    public function testLockUsesItsClient(): void
    {
        $spy = new SpyTransport(Client::connect(Daemon::sharedSocket()));
        self::assertSame('done', (new Client($spy))->lock($this->name)->run(static fn () => 'done', waitSeconds: 5));
        self::assertSame(['lock.acquire', 'lock.release'], $spy->drainRoundTrips());
    }

    /** @group extension */
    #[Group('extension')]
    public function testLockKeepsItsSocketWhenTheSettingChanges(): void
    {
        $lock = $this->createLock();
        $lock->acquire();
        ini_set('coatcheck.socket', '/nonexistent');
        $lock->release();
        self::assertNull($this->observer->lockInfo($this->name));
    }

    public function testGrantIsReleasedIfASignalHandlerThrows(): void
    {
        $holder = $this->createLock();
        $holder->acquire();
        $waiter = ChildProcess::fork(function (\Closure $report): bool {
            pcntl_async_signals(true);
            pcntl_signal(SIGUSR1, static fn () => throw new \DomainException());
            $lock = $this->createLock();
            $report(getmypid());
            Thrown::by($lock->acquire(...), \DomainException::class);
            return $this->createLock()->tryAcquire(15);
        });
        $pid = $waiter->receive();
        Daemon::eventually('the child waits', fn () => $this->observer->lockInfo($this->name)['waiters'] === 1);
        posix_kill($pid, SIGUSR1);
        $holder->release();
        self::assertTrue($waiter->wait());
    }

    public function testWaiterAcquiresAfterRelease(): void
    {
        $lock = $this->createLock();
        $token = $lock->acquire();
        $waiter = ChildProcess::fork(fn () => $this->createLock()->acquire());
        Daemon::eventually('the child waits', fn () => $this->observer->lockInfo($this->name)['waiters'] === 1);
        $lock->release();
        self::assertGreaterThan($token, (int) $waiter->wait());
    }

    public function testSeededRandomGeneratorDoesNotRepeatTokens(): void
    {
        $first = $this->createLock();
        try {
            mt_srand(1);
            $first->acquire();
            mt_srand(1);
            self::assertFalse($this->createLock()->tryAcquire());
        } finally {
            mt_srand();
        }
    }

    public function testForkedChildDoesNotInheritTheLock(): void
    {
        $lock = $this->createLock();
        $lock->acquire();
        $child = ChildProcess::fork(static function () use ($lock): array {
            Client::endRequest();
            $lock->release();
            return [$lock->isHeld(), $lock->tryAcquire()];
        });
        self::assertSame([false, false], $child->wait());
        self::assertTrue($lock->isHeld());
    }

    /**
     * @testWith [false]
     *           [true]
     */
    #[TestWith([false])]
    #[TestWith([true])]
    public function testKilledHolderReleasesItsLocksWhileItsChildLives(bool $exec): void
    {
        $holder = ChildProcess::fork(function (\Closure $report) use ($exec): void {
            $client = Client::connect(Daemon::sharedSocket());
            $client->call('session.open', ['id' => $this->name, 'token' => 'holder']);
            $lock = $this->createLock();
            $lock->acquire();
            $pid = pcntl_fork();
            if ($pid > 0) {
                $report($pid);
            } elseif ($exec) {
                pcntl_exec('/bin/sleep', ['120']);
            }
            sleep(120); // until it is killed
        });
        $survivor = $holder->receive();
        try {
            self::assertFalse($this->createLock()->tryAcquire());
            $holder->kill();
            self::assertTrue($this->createLock()->tryAcquire(15));
            $open = ['id' => $this->name, 'token' => 'next', 'wait_ms' => 15_000];
            self::assertTrue($this->observer->call('session.open', $open)['locked']);
        } finally {
            self::assertTrue(posix_kill($survivor, SIGKILL));
        }
    }

    public function testRestartWithoutDataLosesTheLock(): void
    {
        $daemon = Daemon::start();
        Thrown::by(static fn () => self::connect($daemon->socket)->lock('lock')->run(static function () use ($daemon): void {
            $daemon->kill();
            $daemon->restart();
        }), LockLostException::class);
    }

    public function testCheckAfterRestartBindsTheLockToTheNewConnection(): void
    {
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . "/$this->name"]);
        $lock = self::connect($daemon->socket)->lock('lock');
        $token = $lock->acquire();
        $daemon->kill();
        $daemon->restart();
        self::assertSame($token, $lock->fencingToken());
        // Client::endRequest() would release the lock by name, even if it were not bound.
        self::connect($daemon->socket)->call('server.end_request');
        Thrown::by($lock->release(...), LockLostException::class);
    }

    public function testRestartedDaemonRenewsTheLockOfAnIdleHolder(): void
    {
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . "/$this->name"]);
        self::connect($daemon->socket)->lock('lock')->run(static function () use ($daemon): void {
            $expiresAfterMs = static function () use ($daemon): int {
                $holder = Client::connect($daemon->socket)->heldLocks()[0]['holders'][0];
                return $holder['held_ms'] + $holder['lease_left_ms'];
            };
            $before = $expiresAfterMs();
            $daemon->kill();
            $daemon->restart();
            Daemon::eventually('the lease is extended', static fn () => $expiresAfterMs() > $before);
            self::assertFalse(self::connect($daemon->socket)->lock('lock')->tryAcquire());
        });
    }

    public function testReleaseDuringOutageIsRetried(): void
    {
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . "/$this->name"]);
        self::connect($daemon->socket)->lock('worker')->run(static function () use ($daemon): void {
            $job = self::connect($daemon->socket)->lock('job');
            $job->acquire();
            $daemon->kill();
            touch($daemon->socket, time() - 60); // too long ago for the client to await a restart
            Thrown::by($job->release(...), \Coatcheck\ConnectionException::class);
            $daemon->restart();
            self::assertFalse(self::connect($daemon->socket)->lock('worker')->tryAcquire());
            self::assertTrue($job->run($job->isHeld(...), waitSeconds: 0));
        });
    }

    public function testLastReleaseDuringOutageFreesTheLockOfAnIdleProcess(): void
    {
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . "/$this->name", 'COATCHECK_LOCK_LEASE' => '5m']);
        $lock = self::connect($daemon->socket)->lock('lock', workerScoped: true);
        $lock->acquire();
        $daemon->kill();
        touch($daemon->socket, time() - 60); // too long ago for the client to await a restart
        Thrown::by($lock->release(...), \Coatcheck\ConnectionException::class);
        $daemon->restart();
        $contender = Client::connect($daemon->socket, ['transport' => 'stream'])->lock('lock');
        self::assertTrue($contender->tryAcquire(waitSeconds: 20));
    }

    public function testEndRequestReleasesLockFromBeforeRestart(): void
    {
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . "/$this->name", 'COATCHECK_LOCK_LEASE' => '5m']);
        $lock = self::connect($daemon->socket)->lock('lock');
        $lock->acquire();
        $child = proc_open(['cat'], [['pipe', 'r']], $pipes); // inherits the sockets
        $daemon->kill();
        $daemon->restart();
        $contender = self::connect($daemon->socket)->lock('lock');
        self::assertFalse($contender->tryAcquire());
        Client::endRequest();
        self::assertTrue($contender->tryAcquire(waitSeconds: 20));
        fclose($pipes[0]);
        proc_close($child);
    }

    public function testEndRequestReleasesLockFromBeforeRestartBesideAWorkerLock(): void
    {
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . "/$this->name", 'COATCHECK_LOCK_LEASE' => '5m']);
        $client = self::connect($daemon->socket);
        $client->lock('worker')->run(static function () use ($client, $daemon): void {
            $job = $client->lock('job');
            $job->acquire();
            $daemon->kill();
            $daemon->restart();
            Client::endRequest();
            self::assertTrue($client->lock('job')->tryAcquire(waitSeconds: 20));
        });
    }

    public function testEndRequestRetainsWorkerLockFromBeforeRestart(): void
    {
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . "/$this->name"]);
        $lock = self::connect($daemon->socket)->lock('lock', workerScoped: true);
        $lock->acquire();
        Client::endRequest();
        $daemon->kill();
        $daemon->restart();
        self::assertFalse(self::connect($daemon->socket)->lock('lock')->tryAcquire(waitSeconds: 0.2));
        self::assertTrue($lock->isHeld());
    }

    private function createLock(mixed ...$options): Lock
    {
        return new Lock(self::connect(Daemon::sharedSocket()), $this->name, ...$options);
    }

    /** Returns the process's client of a daemon. It uses the extension whenever that is loaded. */
    private static function connect(string $socket): Client
    {
        static $clients = [];
        ini_set('coatcheck.socket', $socket);
        return $clients[$socket] ??= Client::connect($socket, [
            'transport' => extension_loaded('coatcheck') ? 'extension' : 'stream',
        ]);
    }
}
