<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Lock;
use Coatcheck\LockInterface;
use Coatcheck\LockLostException;
use Coatcheck\LockMode;
use Coatcheck\LockTimeoutException;

trait LockObjectCases
{
    public function testMutualExclusionAndFencingTokens(): void
    {
        $first = $this->createLock();
        $second = $this->createLock();
        $token = $first->acquire();
        self::assertSame($token, $first->fencingToken());
        self::assertTrue($first->isHeld());
        self::assertFalse($second->tryAcquire());
        self::assertFalse($second->isHeld());
        $second->release();
        $timeout = Thrown::by(static fn () => $second->acquire(0.05), LockTimeoutException::class);
        self::assertSame(getmypid(), $timeout->getDetails()['holder']['pid']);
        self::assertSame("Timed out waiting for lock \"$this->name\"", $timeout->getMessage());
        self::assertSame('wait_timeout', $timeout->getReason());
        Thrown::by(static fn () => $second->run(self::fail(...), waitSeconds: 0), LockTimeoutException::class);
        $first->release();
        self::assertGreaterThan($token, $second->acquire());
    }

    public function testRunAndDestructorRelease(): void
    {
        $lock = $this->createLock();
        self::assertTrue($lock->run($lock->isHeld(...)));
        self::assertNull($this->other->lockInfo($this->name));
        Thrown::by(static fn () => $lock->run(static fn () => throw new \DomainException()), \DomainException::class);
        self::assertNull($this->other->lockInfo($this->name));
        $this->createLock()->acquire();
        self::assertNull($this->other->lockInfo($this->name));
    }

    public function testEveryOperationOnALostLockThrows(): void
    {
        $lock = $this->createLock();
        foreach (['release', 'assertHeld', 'fencingToken', 'acquire', 'tryAcquire'] as $operation) {
            $lock->acquire();
            $this->other->forceReleaseLock($this->name);
            $lost = Thrown::by($lock->$operation(...), LockLostException::class);
            self::assertSame("Lock \"$this->name\" was lost; another process may have acquired it", $lost->getMessage());
        }
        Thrown::by(fn () => $lock->run(function () use ($lock): void {
            $this->other->forceReleaseLock($this->name);
            self::assertFalse($lock->isHeld());
        }), LockLostException::class);
        Thrown::by(fn () => $lock->run(function (): void {
            $this->other->forceReleaseLock($this->name);
            throw new \DomainException('takes precedence');
        }), \DomainException::class);
    }

    public function testSharedLocksAndSemaphores(): void
    {
        $one = $this->createLock(mode: LockMode::Shared);
        $two = $this->createLock(slots: 2);
        self::assertTrue($one->tryAcquire() && $two->tryAcquire());
        self::assertFalse($this->createLock()->tryAcquire());
        self::assertFalse($this->createLock(slots: 2)->tryAcquire());
        self::assertTrue($this->createLock(mode: LockMode::Shared)->tryAcquire());
    }

    public function testMisuseThrows(): void
    {
        $lock = $this->createLock();
        Thrown::by(fn () => new Lock($this->other, ''), \ValueError::class);
        Thrown::by(fn () => new Lock($this->other, 'a', slots: -1), \ValueError::class);
        foreach ([-1, NAN, INF] as $wait) {
            Thrown::by(static fn () => $lock->acquire($wait), \ValueError::class);
        }
        Thrown::by(static fn () => clone $lock, \Error::class);
        Thrown::by(static fn () => serialize($lock), \Exception::class);
        Thrown::by($lock->fencingToken(...), \LogicException::class);
    }

    public function testFibersCannotEnterOrDropEachOthersLock(): void
    {
        $lock = $this->createLock();
        $fiber = new \Fiber(static fn () => $lock->run(\Fiber::suspend(...)));
        $fiber->start();
        Thrown::by(static fn () => $lock->run(self::fail(...)), \LogicException::class);
        self::assertFalse($this->createLock()->tryAcquire());
        self::assertTrue($lock->isHeld());
        unset($fiber);
        self::assertNull($this->other->lockInfo($this->name));
    }

    public function testEndRequestRetainsOnlyWorkerLocks(): void
    {
        $session = ['id' => $this->name, 'token' => 'token'];
        $this->client->call('session.open', $session);
        $requestLock = $this->createLock();
        $requestLock->acquire();
        $workerLock = $this->createLock(bucket: 'worker', workerScoped: true);
        $workerLock->acquire();

        $this->createLock(bucket: 'loop')->run(Client::endRequest(...));

        self::assertFalse($this->other->call('session.is_locked', $session));
        self::assertTrue($workerLock->isHeld());
        Thrown::by($requestLock->release(...), LockLostException::class);
    }

    public function testFiberThatWaitsForAnotherFiberTimesOut(): void
    {
        $holder = new \Fiber(fn () => $this->createLock()->run(\Fiber::suspend(...)));
        $holder->start();
        $waiter = new \Fiber(fn () => $this->createLock()->acquire(0.05));
        $timeout = Thrown::by($waiter->start(...), LockTimeoutException::class);
        self::assertSame(getmypid(), $timeout->getDetails()['holder']['pid']);
        $holder->resume();
        self::assertTrue($this->createLock()->tryAcquire());
    }

    private function createLock(mixed ...$options): LockInterface
    {
        return $this->client->lock($this->name, ...$options);
    }
}
