<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\SpyTransport;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Laravel\Cache\CoatcheckLock;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\TimeoutException;
use Illuminate\Contracts\Cache\LockTimeoutException;
use PHPUnit\Framework\Attributes\TestWith;

/**
 * Tests cache locks for parity with Laravel's Redis locks, and coatcheck's additional guarantees.
 */
final class LockTest extends LaravelTestCase
{
    /**
     * @testWith [null]
     *           ["owner"]
     */
    #[TestWith([null])]
    #[TestWith(['owner'])]
    public function testLockIsNotReentrant(?string $owner): void
    {
        $lock = $this->lock(60, $owner);
        self::assertTrue($lock->get());
        self::assertFalse($lock->get());
        self::assertFalse($this->lock(60, $owner)->get());
        self::assertFalse($this->cache()->restoreLock('foo', $lock->owner())->get());
        self::assertTrue($lock->release());
        self::assertTrue($lock->get());
        $this->lock()->forceRelease();
        self::assertTrue($this->lock(60, $owner)->get());
    }

    public function testOnlyOwnerCanRelease(): void
    {
        $lock = $this->lock();
        $lock->get();
        self::assertFalse($this->lock()->release());
        self::assertFalse($this->cache()->restoreLock('foo', 'another')->release());
        $restored = $this->cache()->restoreLock('foo', $lock->owner());
        self::assertSame($lock->owner(), $restored->owner());
        self::assertTrue($restored->isOwnedByCurrentProcess());
        self::assertTrue($restored->release());
        self::assertFalse($lock->isLocked());
        self::assertFalse($lock->release());
    }

    /** Owner tokens must be compared as raw bytes, without serialization. */
    public function testOwnerIsBinarySafe(): void
    {
        foreach (['short', "\0\xff binary", str_repeat('long', 50), 's:5:"owner";', '7'] as $owner) {
            self::assertTrue($this->lock(60, $owner)->get());
            self::assertTrue($this->cache()->restoreLock('foo', $owner)->release());
        }
    }

    public function testExpiredOwnerCannotReleaseNextHolder(): void
    {
        $first = $this->lock(0.05);
        $first->get();
        $second = $this->lock();
        self::assertTrue($second->block(20));
        self::assertFalse($first->release());
        self::assertTrue($second->isOwnedByCurrentProcess());
    }

    public function testCallbackRunsWhileLockIsHeld(): void
    {
        $run = fn () => [$this->lock()->get(), 'result'];
        self::assertSame([false, 'result'], $this->lock()->get($run));
        self::assertSame([false, 'result'], $this->lock()->block(1, $run));
        $throw = static fn () => throw new \DomainException();
        Thrown::by(fn () => $this->lock()->get($throw), \DomainException::class);
        Thrown::by(fn () => $this->lock()->block(1, $throw), \DomainException::class);
        self::assertFalse($this->lock()->isLocked());
    }

    public function testBlockTimesOutWithoutRunningCallback(): void
    {
        self::assertTrue($this->lock()->block(0));
        Thrown::by(fn () => $this->lock()->block(0), LockTimeoutException::class);
        $start = hrtime(true);
        $block = fn () => $this->lock()->block(0.3, static fn () => self::fail('the callback ran without the lock'));
        Thrown::by($block, LockTimeoutException::class);
        $elapsed = (hrtime(true) - $start) / 1e9;
        self::assertGreaterThanOrEqual(0.3, $elapsed);
        self::assertLessThan(20.0, $elapsed, 'block() must not wait for the lock to expire');
    }

    public function testReleaseWakesBlockedWaiter(): void
    {
        $held = $this->lock();
        $held->get();
        $child = ChildProcess::fork(fn () => $this->lock()->block(30));
        $waiters = fn () => $this->client()->lockInfo('foo', '', "laravel:$this->prefix")['waiters'];
        Daemon::eventually('the daemon has a waiter', static fn () => $waiters() === 1);
        $held->release();
        self::assertTrue($child->wait());
    }

    public function testBlockUsesOneRoundTrip(): void
    {
        $transport = new SpyTransport($this->client());
        $store = new CoatcheckStore(new Client($transport), $this->prefix);
        $this->lock(0.2)->get();
        self::assertTrue($store->lock('foo', 60)->block(20));
        self::assertSame(['lock.acquire'], $transport->drainRoundTrips());
        $store->lock('another', 60, 'explicit owner')->get();
        self::assertSame(['lock.acquire'], $transport->drainRoundTrips());
    }

    public function testBlockWaitsForHolderWithSameOwner(): void
    {
        $this->lock(0.2, 'shared owner')->get();
        self::assertTrue($this->lock(60, 'shared owner')->block(20));
        Thrown::by(fn () => $this->lock(60, 'shared owner')->block(0.1), LockTimeoutException::class);
    }

    public function testLockSurvivesProcessExit(): void
    {
        $owner = ChildProcess::fork(function () {
            $lock = $this->lock(0);
            $lock->get();
            return $lock->owner();
        })->wait();
        self::assertMatchesRegularExpression('/^[0-9a-f]{32}$/', $owner);
        self::assertTrue($this->lock()->isLocked());
        self::assertTrue($this->cache()->restoreLock('foo', $owner)->release());
    }

    public function testOwnershipChecks(): void
    {
        $lock = $this->lock();
        self::assertTrue($lock->isOwnedBy(null), 'a free lock has a null owner');
        self::assertFalse($lock->isLocked());
        self::assertFalse($lock->isOwnedByCurrentProcess());
        $lock->get();
        self::assertTrue($lock->isLocked());
        self::assertTrue($lock->isOwnedBy($lock->owner()));
        foreach ([null, '', 'another'] as $owner) {
            self::assertFalse($lock->isOwnedBy($owner));
        }
        self::assertFalse($this->lock()->isOwnedByCurrentProcess());
    }

    public function testRefreshResetsTtl(): void
    {
        $lock = $this->lock(5);
        self::assertFalse($lock->refresh(60), 'the lock is not held yet');
        $lock->get();
        self::assertTrue($lock->refresh(60));
        self::assertEqualsWithDelta(60_000, $this->leaseLeftMs(), 20_000);
        self::assertTrue($lock->refresh());
        self::assertLessThanOrEqual(5_000, $this->leaseLeftMs());
        self::assertTrue($lock->refresh(0));
        self::assertNull($this->leaseLeftMs());
        $lock->forceRelease();
        $this->lock(0)->get();
        self::assertNull($this->leaseLeftMs());
        self::assertFalse($lock->refresh(60), 'the lock has another owner');
    }

    public function testConcurrentAcquisitionHasOneWinner(): void
    {
        foreach ([null, 'shared owner'] as $owner) {
            $granted = ChildProcess::race(40, fn () => $this->lock(0, $owner)->get());
            self::assertSame([true], array_values(array_filter($granted)));
            $this->lock()->forceRelease();
        }
    }

    /**
     * @testWith [null]
     *           ["owner"]
     */
    #[TestWith([null])]
    #[TestWith(['owner'])]
    public function testAcquisitionCanBeRetriedAfterLostResponse(?string $owner): void
    {
        $daemon = Daemon::start();
        $client = Client::connect($daemon->socket, ['timeout' => 1.0, 'transport' => 'stream']);
        $lock = (new CoatcheckStore($client, 'p'))->lock('foo', 60, $owner);
        $client->ping();
        $daemon->pause();
        self::assertTrue(Thrown::by(static fn () => $lock->get(), TimeoutException::class)->isOutcomeUnknown());
        $daemon->resume();
        self::assertTrue($lock->get());
        self::assertTrue($lock->release());
    }

    public function testFlushLocksAffectsOnlyOwnPrefix(): void
    {
        $otherLock = (new CoatcheckStore($this->client(), "other-$this->prefix"))->lock('foo', 60);
        self::assertTrue($otherLock->get());
        $this->cache()->put('k', 'v', 60);
        foreach (['foo', 'bar'] as $name) {
            self::assertTrue($this->cache()->lock($name, 60)->get());
        }
        self::assertTrue($this->store()->hasSeparateLockStore());
        self::assertTrue($this->store()->flushLocks());
        self::assertSame([], $this->client()->lockList('', 10, "laravel:$this->prefix"));
        self::assertSame('v', $this->cache()->get('k'));
        self::assertTrue($otherLock->isLocked());
    }

    private function lock(int|float $seconds = 60, ?string $owner = null): CoatcheckLock
    {
        return $this->cache()->lock('foo', $seconds, $owner);
    }

    private function leaseLeftMs(): ?int
    {
        $locks = array_column($this->client()->heldLocks(), null, 'bucket');
        return $locks["laravel:$this->prefix"]['holders'][0]['lease_left_ms'] ?? null;
    }
}
