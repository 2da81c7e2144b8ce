<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Exception\BusyException;
use Coatcheck\Client\Exception\RefusedException;
use Coatcheck\Client\Token;
use Coatcheck\Tests\Packages\Child;
use Coatcheck\Tests\Packages\Thrown;

trait LockCases
{
    public function testExpiredTokenCannotReleaseOrRenew(): void
    {
        $name = self::fresh('lock');
        $this->client->acquireLock($name, 'first', 0.05);
        $this->client->acquireLock($name, 'second', 30, waitSeconds: 20);
        self::assertFalse($this->client->releaseLock($name, 'first'));
        Thrown::by(fn () => $this->client->renewLock($name, 'first', 60), RefusedException::class);
        self::assertTrue($this->client->releaseLock($name, 'second'));
    }

    public function testDetachedLockOutlivesItsProcess(): void
    {
        $name = self::fresh('lock');
        Child::fork(fn () => $this->client->acquireLock($name, 'token', 60))->end();
        $busy = Thrown::by(fn () => $this->client->acquireLock($name, 'other', 60, 0.1), BusyException::class);
        self::assertGreaterThanOrEqual(0.1, $busy->waitedSeconds());
        $this->client->renewLock($name, 'token', 600);
        $held = array_column($this->client->heldLocks(), null, 'name')[$name];
        self::assertGreaterThan(60_000, $held['holders'][0]['lease_left_ms']);
        self::assertTrue($this->client->releaseLock($name, 'token'));
    }

    public function testOnlyTheLastReaderCanBecomeAWriter(): void
    {
        $name = self::fresh('lock');
        $acquire = fn (string $token, bool $shared) => $this->client->acquireLock($name, $token, 60, shared: $shared);
        $acquire('one', true);
        $acquire('two', true);
        Thrown::by(static fn () => $acquire('one', false), BusyException::class);
        $this->client->releaseLock($name, 'two');
        $acquire('one', false);
        Thrown::by(static fn () => $acquire('two', true), BusyException::class);
        $acquire('one', true);
        $acquire('two', true);
        self::assertCount(2, $this->client->lockInfo($name)['holders']);
    }

    public function testBucketsSeparateLocks(): void
    {
        $name = self::fresh('lock');
        $inside = $this->client->lock($name, bucket: 'shop');
        $outside = $this->client->lock($name);
        self::assertTrue($inside->tryAcquire() && $outside->tryAcquire());
        self::assertSame([$name], array_column($this->client->lockList($name, bucket: 'shop'), 'name'));
    }

    public function testLocksByTokenAlone(): void
    {
        $name = self::fresh('lock');
        $token = Token::random();
        $fence = $this->client->acquireLock($name, $token, 60)['fence'];
        self::assertSame($fence, $this->client->acquireLock($name, $token, 60)['fence']);
        self::assertSame($fence, $this->client->renewLock($name, $token, 60));
        $busy = Thrown::by(fn () => $this->client->acquireLock($name, Token::random(), 60), BusyException::class);
        self::assertSame($fence, $busy->holder()['fence']);
        self::assertTrue($this->client->releaseLock($name, $token));
        Thrown::by(fn () => $this->client->renewLock($name, $token, 60), RefusedException::class);
    }
}
