<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Lock;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Symfony\Lock\CoatcheckStore;
use Symfony\Component\Lock\Exception\InvalidTtlException;
use Symfony\Component\Lock\Exception\LockExpiredException;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\LockFactory;

final class CoatcheckStoreTest extends LockStoreContract
{
    protected function createStore(?Client $client = null, ?float $maxWait = null, float $initialTtl = 300.0): CoatcheckStore
    {
        return new CoatcheckStore($client ?? self::client(), $initialTtl, $maxWait);
    }

    public function testLockExpiresAfterTtl(): void
    {
        $store = $this->createStore();
        $key = new Key($this->name);
        $store->save($key);
        $store->putOffExpiration($key, 0.5);
        self::assertLessThanOrEqual(0.5, $key->getRemainingLifetime());
        Daemon::eventually('the lock expires', static fn () => !$store->exists($key));
        self::assertTrue($key->isExpired(), 'the key must not outlive the lock');
        $next = new Key($this->name);
        $store->save($next);
        $store->delete($key);
        self::assertTrue($store->exists($next), 'an expired key must not release the next holder');
    }

    public function testPutOffExpirationExtendsLock(): void
    {
        $store = $this->createStore(initialTtl: 2.0);
        $key = new Key($this->name);
        $store->save($key);
        $key->resetLifetime();
        $store->putOffExpiration($key, 60.0);
        usleep(2_100_000);
        self::assertTrue($store->exists($key));
        self::assertFalse($key->isExpired());
    }

    public function testTinyTtlExpiresAndNonPositiveTtlIsRejected(): void
    {
        $store = $this->createStore();
        $key = new Key($this->name);
        $store->save($key);
        foreach ([0.0, -1.0] as $ttl) {
            Thrown::by(static fn () => $store->putOffExpiration($key, $ttl), InvalidTtlException::class);
        }
        self::assertTrue($store->exists($key));
        Thrown::by(static fn () => $store->putOffExpiration($key, 0.000_001), LockExpiredException::class);
        self::assertFalse($store->exists($key));
        Thrown::by(fn () => $this->createStore(initialTtl: 0.000_001)->save(new Key($this->name)), LockExpiredException::class);
        Thrown::by(fn () => $this->createStore(initialTtl: 0.0), InvalidTtlException::class);
    }

    public function testWaitTimeDoesNotShortenLease(): void
    {
        $holder = $this->holdLockInChild(static function (): float {
            usleep(1_000_000);
            return microtime(true);
        });
        $key = new Key($this->name);
        $this->createStore(initialTtl: 20.0)->waitAndSave($key);
        $remaining = $key->getRemainingLifetime();
        $sinceRelease = microtime(true) - $holder->wait();
        // The time until the daemon has queued the request is deducted too, but the second in the queue is not.
        self::assertGreaterThan(19.5 - $sinceRelease, $remaining);
        self::assertLessThanOrEqual(20.0 + $sinceRelease, $remaining);
    }

    public function testSerializedKeyWorksInAnotherProcess(): void
    {
        $key = ChildProcess::fork(function (): string {
            $key = new Key($this->name);
            $this->createStore()->save($key);
            return base64_encode(serialize($key));
        })->wait();
        $key = unserialize(base64_decode($key));
        self::assertMatchesRegularExpression('/^[0-9a-f]{32}$/', $key->getState(CoatcheckStore::class));
        $store = $this->createStore();
        self::assertTrue($store->exists($key));
        $store->putOffExpiration($key, 60);
        $store->delete($key);
        self::assertFalse($store->exists($key));
    }

    public function testLockReportsExpiration(): void
    {
        $lock = (new LockFactory($this->createStore()))->createLock($this->name, 0.5);
        self::assertTrue($lock->acquire());
        Daemon::eventually('the lock expires', static fn () => !$lock->isAcquired());
        self::assertTrue($lock->isExpired());
    }

    public function testBucketsIsolateLocks(): void
    {
        $store = $this->createStore();
        $other = new CoatcheckStore(self::client(), bucket: $this->name);
        $one = new Key($this->name);
        $store->save($one);
        $two = new Key($this->name);
        $other->save($two);
        self::assertTrue($store->exists($one) && $other->exists($two));
    }
}
