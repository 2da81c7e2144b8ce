<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Lock;

use Coatcheck\Client\Client;
use Coatcheck\Symfony\Lock\CoatcheckStore;
use Coatcheck\Tests\Packages\ChildProcess;
use Coatcheck\Tests\Packages\Daemon;
use Coatcheck\Tests\Packages\Thrown;
use Symfony\Component\Lock\Exception\InvalidTtlException;
use Symfony\Component\Lock\Exception\LockExpiredException;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\LockFactory;

final class CoatcheckStoreTest extends LockStoreContract
{
    protected function store(?Client $client = null, ?float $maxWait = null, float $initialTtl = 300.0): CoatcheckStore
    {
        return new CoatcheckStore($client ?? self::client(), $initialTtl, $maxWait);
    }

    public function testALockEndsWithItsTtl(): void
    {
        $store = $this->store();
        $store->save($key = new Key($this->name));
        $store->putOffExpiration($key, 0.5);
        self::assertLessThanOrEqual(0.5, $key->getRemainingLifetime());
        Daemon::eventually('the lock ends', static fn () => !$store->exists($key));
        self::assertTrue($key->isExpired(), 'the key never thinks that it lasts longer than the daemon does');
        $store->save($next = new Key($this->name));
        $store->delete($key);
        self::assertTrue($store->exists($next), 'the key that has ended releases nothing');
    }

    public function testPuttingOffKeepsTheLock(): void
    {
        $store = $this->store(initialTtl: 2.0);
        $store->save($key = new Key($this->name));
        $key->resetLifetime();
        $store->putOffExpiration($key, 60.0);
        usleep(2_100_000);
        self::assertTrue($store->exists($key));
        self::assertFalse($key->isExpired());
    }

    public function testATtlOfAMicrosecondHasEndedAtOnceAndOneOfZeroIsRefused(): void
    {
        $store = $this->store();
        $store->save($key = new Key($this->name));
        foreach ([0.0, -1.0] as $ttl) {
            Thrown::by(static fn () => $store->putOffExpiration($key, $ttl), InvalidTtlException::class);
        }
        self::assertTrue($store->exists($key));
        Thrown::by(static fn () => $store->putOffExpiration($key, 0.000_001), LockExpiredException::class);
        self::assertFalse($store->exists($key));
        Thrown::by(fn () => $this->store(initialTtl: 0.000_001)->save(new Key($this->name)), LockExpiredException::class);
        Thrown::by(fn () => $this->store(initialTtl: 0.0), InvalidTtlException::class);
    }

    public function testWaitingCostsNothingOfTheLease(): void
    {
        $holder = $this->holdInAChild(static function (): float {
            usleep(1_000_000);
            return microtime(true);
        });
        $this->store(initialTtl: 20.0)->waitAndSave($key = new Key($this->name));
        $left = $key->getRemainingLifetime();
        $sinceRelease = microtime(true) - $holder->wait();
        self::assertEqualsWithDelta(20.0, $left, $sinceRelease + 0.01);
    }

    public function testTheLockOutlivesItsProcessAndGoesOnInAnother(): void
    {
        $key = ChildProcess::fork(function (): string {
            $this->store()->save($key = new Key($this->name));
            return base64_encode(serialize($key));
        })->wait();
        $key = unserialize(base64_decode($key));
        self::assertMatchesRegularExpression('/^[0-9a-f]{32}$/', $key->getState(CoatcheckStore::class));
        $store = $this->store();
        self::assertTrue($store->exists($key));
        $store->putOffExpiration($key, 60);
        $store->delete($key);
        self::assertFalse($store->exists($key));
    }

    public function testSymfonysLockOfAShortTtlReportsItsEnd(): void
    {
        $lock = (new LockFactory($this->store()))->createLock($this->name, 0.5);
        self::assertTrue($lock->acquire());
        Daemon::eventually('the lock ends', static fn () => !$lock->isAcquired());
        self::assertTrue($lock->isExpired());
    }

    public function testBucketsAreLocksOfTheirOwn(): void
    {
        $store = $this->store();
        $other = new CoatcheckStore(self::client(), bucket: $this->name);
        $store->save($one = new Key($this->name));
        $other->save($two = new Key($this->name));
        self::assertTrue($store->exists($one) && $other->exists($two));
    }
}
