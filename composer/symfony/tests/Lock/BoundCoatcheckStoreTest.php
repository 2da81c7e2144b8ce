<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Lock;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Symfony\Lock\BoundCoatcheckStore;
use Symfony\Component\Lock\Exception\UnserializableKeyException;
use Symfony\Component\Lock\Key;

final class BoundCoatcheckStoreTest extends LockStoreContract
{
    protected function createStore(?Client $client = null, ?float $maxWait = null, float $lease = 30.0): BoundCoatcheckStore
    {
        return new BoundCoatcheckStore($client ?? self::client(), $lease, $maxWait);
    }

    public function testLeaseIsRenewedWhileProcessIsAlive(): void
    {
        $store = $this->createStore(lease: 1.0);
        $key = new Key($this->name);
        $store->save($key);
        usleep(2_000_000);
        self::assertTrue($store->exists($key), 'the daemon must renew the lease');
        self::assertNull($key->getRemainingLifetime());
        Thrown::by(static fn () => serialize($key), UnserializableKeyException::class);
    }

    public function testLockIsReleasedOnProcessExit(): void
    {
        $child = ChildProcess::fork(function (callable $send): void {
            $store = $this->createStore();
            $store->save(new Key($this->name));
            $send('held');
            sleep(60); // until it is killed
        });
        self::assertSame('held', $child->receive());
        self::assertConflict(fn () => $this->createStore()->save(new Key($this->name)));
        $child->kill();
        Daemon::eventually('the lock is free', fn () => self::client()->lockInfo($this->name) === null);
    }
}
