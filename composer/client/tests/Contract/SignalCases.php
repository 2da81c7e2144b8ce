<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Thrown;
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
