<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\BusyException;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Client\Token;
use Coatcheck\RefusedException;

trait LockCases
{
    public function testExpiredTokenCannotReleaseOrRenew(): void
    {
        $name = self::uniqueName('lock');
        $this->client->acquireLock($name, 'first', 0.05);
        $this->client->acquireLock($name, 'second', 30, waitSeconds: 20);
        self::assertFalse($this->client->releaseLock($name, 'first'));
        Thrown::by(fn () => $this->client->renewLock($name, 'first', 60), RefusedException::class);
        self::assertTrue($this->client->releaseLock($name, 'second'));
    }

    public function testOnlySoleReaderCanUpgrade(): void
    {
        $name = self::uniqueName('lock');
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
        $name = self::uniqueName('lock');
        $inside = $this->client->lock($name, bucket: 'shop');
        $outside = $this->client->lock($name);
        self::assertTrue($inside->tryAcquire() && $outside->tryAcquire());
        self::assertSame([$name], array_column($this->client->lockList($name, bucket: 'shop'), 'name'));
    }

    public function testTokenBasedLockLifecycle(): void
    {
        $name = self::uniqueName('lock');
        $token = Token::random();
        $fencingToken = $this->client->acquireLock($name, $token, 60)['fencing_token'];
        self::assertSame($fencingToken, $this->client->acquireLock($name, $token, 60)['fencing_token']);
        self::assertSame($fencingToken, $this->client->renewLock($name, $token, 60));
        $busy = Thrown::by(fn () => $this->client->acquireLock($name, Token::random(), 60), BusyException::class);
        self::assertSame($fencingToken, $busy->getDetails()['holder']['fencing_token']);
        self::assertTrue($this->client->releaseLock($name, $token));
        Thrown::by(fn () => $this->client->renewLock($name, $token, 60), RefusedException::class);
    }

    public function testOwnerCanReleaseButNotReacquire(): void
    {
        $this->client->acquireLock($this->name, 'token', 60, owner: 'owner');
        Thrown::by(fn () => $this->client->acquireLock($this->name, 'owner', 60), BusyException::class);
        self::assertTrue($this->client->lockInfo($this->name, 'owner')['owned']);
        self::assertFalse($this->client->lockInfo($this->name, 'stranger')['owned']);
        self::assertTrue($this->other->releaseLock($this->name, 'owner'));
        self::assertFalse($this->other->forceReleaseLock($this->name));
    }

    public function testSemaphoreCountsWeights(): void
    {
        $acquire = fn (string $token, int $weight) => $this->client->acquireLock($this->name, $token, 60, slots: 3, weight: $weight);
        $acquire('heavy', 2);
        Thrown::by(static fn () => $acquire('second', 2), BusyException::class);
        $acquire('light', 1);
        self::assertCount(2, $this->client->lockInfo($this->name)['holders']);
    }
}
