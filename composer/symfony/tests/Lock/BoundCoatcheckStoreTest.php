<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Lock;

use Coatcheck\Client\Client;
use Coatcheck\Symfony\Lock\BoundCoatcheckStore;
use Coatcheck\Tests\Packages\ChildProcess;
use Coatcheck\Tests\Packages\Daemon;
use Coatcheck\Tests\Packages\Thrown;
use Symfony\Component\Lock\Exception\UnserializableKeyException;
use Symfony\Component\Lock\Key;

final class BoundCoatcheckStoreTest extends LockStoreContract
{
    protected function store(?Client $client = null, ?float $maxWait = null, float $lease = 30.0): BoundCoatcheckStore
    {
        return new BoundCoatcheckStore($client ?? self::client(), $lease, $maxWait);
    }

    public function testTheLockLastsAsLongAsItsProcess(): void
    {
        $store = $this->store(lease: 1.0);
        $store->save($key = new Key($this->name));
        usleep(2_000_000);
        self::assertTrue($store->exists($key), 'the daemon has renewed it');
        self::assertNull($key->getRemainingLifetime());
        Thrown::by(static fn () => serialize($key), UnserializableKeyException::class);
    }

    public function testTheLockIsFreeWhenItsProcessDies(): void
    {
        $child = ChildProcess::fork(function (callable $send): void {
            $store = $this->store();
            $store->save(new Key($this->name));
            $send('held');
            sleep(60); // until it is killed
        });
        self::assertSame('held', $child->receive());
        self::assertConflict(fn () => $this->store()->save(new Key($this->name)));
        $child->kill();
        Daemon::eventually('the lock is free', fn () => self::client()->lockInfo($this->name) === null);
    }
}
