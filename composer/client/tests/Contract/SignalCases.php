<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\ConnectionException;
use PHPUnit\Framework\Attributes\DataProvider;

/**
 * The waits and timeouts outlast ChildProcess::receive(), so only the signal can end them in time.
 */
trait SignalCases
{
    /** @dataProvider waits */
    #[DataProvider('waits')]
    public function testThrowingSignalHandlerCancelsOnlyTheWait(\Closure $wait): void
    {
        $child = $this->signalDuringWait(static fn () => throw new \DomainException(), function (Client $client) use ($wait): array {
            $held = $client->lock($this->name, bucket: 'held');
            $held->acquire();
            $thrown = Thrown::by(fn () => $wait($client, $this->name), \DomainException::class);
            Daemon::eventually('the wait is canceled', static fn () => $client->status()['waiters'] === 0);
            return [$thrown->getPrevious(), $held->isHeld(), pcntl_async_signals()];
        });
        self::assertSame([null, true, true], $child->wait());
    }

    /** @dataProvider waits */
    #[DataProvider('waits')]
    public function testSignalHandlerCanUseTheClientAndTheWaitContinues(\Closure $wait): void
    {
        $handler = function (Client $client, \Closure $report): void {
            Client::endRequest(); // must spare the request that it has interrupted
            $report([$client->lock('handler')->run(static fn () => $client->incr('signals')), $client->status()['waiters']]);
        };
        $child = $this->signalDuringWait($handler, function (Client $client) use ($wait): bool {
            $held = $client->lock($this->name, bucket: 'held');
            $held->acquire();
            $wait($client, $this->name);
            return $held->isHeld();
        });
        self::assertSame([1, 1], $child->receive());
        $this->other->releaseLock($this->name, 'holder');
        $this->other->releaseSession($this->name, 'holder');
        $this->other->set($this->name, 'changed');
        self::assertTrue($child->wait());
    }

    /** @return iterable<string, array{\Closure}> */
    public static function waits(): iterable
    {
        yield 'lock' => [static fn (Client $c, string $name) => $c->lock($name)->acquire(600)];
        yield 'detached lock' => [static fn (Client $c, string $name) => $c->acquireLock($name, 'waiter', 1, 600)];
        yield 'session' => [static fn (Client $c, string $name) => $c->openSession($name, 'waiter', waitSeconds: 600)];
        yield 'key' => [static fn (Client $c, string $name) => $c->wait($name, $c->wait($name, 0, 0)['version'], 600)];
        yield 'pipeline' => [static fn (Client $c, string $name) => $c->callAll([
            ['kv.get', ['key' => $name]],
            ['lock.acquire', ['name' => $name, 'token' => 'waiter', 'bound' => true, 'wait_ms' => 600_000]],
        ])];
    }

    /** @dataProvider waits */
    #[DataProvider('waits')]
    public function testChildOfASignalHandlerLeavesTheWaitToItsParent(\Closure $wait): void
    {
        $isForked = false;
        $handler = static function (Client $client, \Closure $report) use (&$isForked): void {
            $pid = pcntl_fork();
            $isForked = $pid === 0;
            if (!$isForked) {
                pcntl_waitpid($pid, $status);
            }
        };
        $child = $this->signalDuringWait($handler, function (Client $client) use ($wait, &$isForked): string {
            try {
                $wait($client, $this->name);
                return $isForked ? 'the child was served' : 'the parent was served';
            } catch (ConnectionException $exception) {
                return $exception->isOutcomeUnknown() ? 'unknown outcome' : $exception->getReason();
            }
        });
        self::assertSame('forked', $child->receive());
        $this->other->releaseLock($this->name, 'holder');
        $this->other->releaseSession($this->name, 'holder');
        $this->other->set($this->name, 'changed');
        self::assertSame('the parent was served', $child->wait());
    }

    public function testChildOfASignalHandlerDoesNotReleaseItsParentsGrant(): void
    {
        $handler = function (Client $client): void {
            $client->releaseLock($this->name, 'holder');
            Daemon::eventually('the lock is granted', static fn () => $client->status()['waiters'] === 0);
            $pid = pcntl_fork();
            $pid === 0 ? throw new \DomainException('child') : pcntl_waitpid($pid, $status);
        };
        $child = $this->signalDuringWait($handler, function (Client $client): bool {
            $lock = $client->lock($this->name);
            $lock->acquire(600);
            return $lock->isHeld();
        });
        self::assertSame('DomainException: child', $child->receive());
        self::assertTrue($child->wait());
    }

    public function testSignalThatArrivesWithTheGrantCancelsIt(): void
    {
        $isGranted = false;
        $handler = function (Client $client) use (&$isGranted): void {
            if ($isGranted) {
                throw new \DomainException();
            }
            $client->releaseLock($this->name, 'holder');
            Daemon::eventually('the lock is granted', static fn () => $client->status()['waiters'] === 0);
            $isGranted = true;
            posix_kill(getmypid(), SIGUSR1); // stays pending until this handler returns
        };
        $child = $this->signalDuringWait($handler, function (Client $client): ?array {
            Thrown::by(fn () => $client->acquireLock($this->name, 'waiter', null, 600), \DomainException::class);
            return $client->lockInfo($this->name);
        });
        self::assertNull($child->wait());
    }

    public function testExitingSignalHandlerCancelsOnlyTheWait(): void
    {
        TestEnvironment::requirePhpExtensions('pcntl', 'posix');
        Daemon::eventually('no earlier request waits', fn () => $this->other->status()['waiters'] === 0);
        $this->other->acquireLock($this->name, 'holder', null, bound: true);
        $extension = extension_loaded('coatcheck') ? ['-dextension=' . TestEnvironment::requireExtension()] : [];
        $script = [__DIR__ . '/../Fixtures/exit_during_wait.php', Daemon::sharedSocket(), json_encode(static::OPTIONS), $this->name];
        $process = proc_open([PHP_BINARY, ...$extension, '-dinclude_path=' . get_include_path(), ...$script], [['pipe', 'r'], ['pipe', 'w']], $pipes);
        Daemon::eventually('the process waits', fn () => $this->other->status()['waiters'] === 1);
        proc_terminate($process, SIGUSR1);
        try {
            Daemon::eventually('the wait is canceled', fn () => $this->other->status()['waiters'] === 0);
        } finally {
            fclose($pipes[0]);
        }
        self::assertSame('{"isHeld":true,"hasAsyncSignals":true}', stream_get_contents($pipes[1]));
        proc_close($process);
    }

    public function testSlowSignalHandlerIsNotMistakenForAHungDaemon(): void
    {
        $handler = static function (Client $client, \Closure $report): void {
            usleep(1_200_000);
            $report('handled');
        };
        $child = $this->signalDuringWait($handler, fn (Client $client) => $client->lock($this->name)->tryAcquire(600), 1);
        self::assertSame('handled', $child->receive());
        $this->other->releaseLock($this->name, 'holder');
        self::assertTrue($child->wait());
    }

    public function testSynchronousSignalHandlerRunsOnlyWhenDispatched(): void
    {
        $this->other->acquireLock($this->name, 'holder', 60);
        $child = ChildProcess::fork(function (): array {
            $calls = 0;
            pcntl_async_signals(false);
            pcntl_signal(SIGUSR1, static function () use (&$calls): void {
                $calls++;
            });
            posix_kill(getmypid(), SIGUSR1);
            $this->client->lock($this->name)->tryAcquire(0.05);
            $callsBeforeDispatch = $calls;
            pcntl_signal_dispatch();
            return [$callsBeforeDispatch, $calls];
        });
        self::assertSame([0, 1], $child->wait());
    }

    /** Runs $wait in a child process, and signals it once the daemon has queued its request. */
    private function signalDuringWait(\Closure $handler, \Closure $wait, int $timeoutSeconds = 600): ChildProcess
    {
        Daemon::eventually('no earlier request waits', fn () => $this->other->status()['waiters'] === 0);
        $this->other->acquireLock($this->name, 'holder', null, bound: true);
        $this->other->openSession($this->name, 'holder');
        $this->other->set($this->name, 'value');
        $child = ChildProcess::fork(static function (\Closure $report) use ($handler, $wait, $timeoutSeconds): mixed {
            ini_set('coatcheck.timeout_ms', (string) ($timeoutSeconds * 1000));
            $client = Client::connect(Daemon::sharedSocket(), static::OPTIONS + ['timeout' => $timeoutSeconds]);
            pcntl_async_signals(true);
            pcntl_signal(SIGUSR1, static fn () => $handler($client, $report));
            $report(getmypid());
            return $wait($client);
        });
        $pid = $child->receive();
        Daemon::eventually('the child waits', fn () => $this->other->status()['waiters'] === 1);
        posix_kill($pid, SIGUSR1);
        return $child;
    }
}
