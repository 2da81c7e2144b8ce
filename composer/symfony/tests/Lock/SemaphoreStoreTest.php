<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Lock;

use Coatcheck\Client\Client;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Tests\Support\SpyTransport;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Symfony\Lock\SemaphoreStore;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use Coatcheck\UnavailableException;
use PHPUnit\Framework\TestCase;
use Symfony\Component\Semaphore\Exception\SemaphoreAcquiringException;
use Symfony\Component\Semaphore\Exception\SemaphoreExpiredException;
use Symfony\Component\Semaphore\Exception\SemaphoreReleasingException;
use Symfony\Component\Semaphore\Key;
use Symfony\Component\Semaphore\SemaphoreFactory;

final class SemaphoreStoreTest extends TestCase
{
    use ClientTestTrait;

    public function testLimitIsEnforced(): void
    {
        $factory = new SemaphoreFactory(new SemaphoreStore(self::client()));
        $name = self::uniqueName();
        $holders = [$factory->createSemaphore($name, 2), $factory->createSemaphore($name, 2)];
        $third = $factory->createSemaphore($name, 2);
        self::assertSame([true, true, false], array_map(static fn ($s) => $s->acquire(), [...$holders, $third]));
        $holders[0]->refresh(60);
        $holders[0]->release();
        self::assertFalse($holders[0]->isAcquired());
        self::assertTrue($third->acquire());
    }

    public function testFailedWeightedAcquireHoldsNoSlots(): void
    {
        $factory = new SemaphoreFactory(new SemaphoreStore(self::client()));
        $name = self::uniqueName();
        $light = $factory->createSemaphore($name, 4);
        $heavy = $factory->createSemaphore($name, 4, 3);
        $other = $factory->createSemaphore($name, 4, 3);
        self::assertSame([true, true, false], array_map(static fn ($s) => $s->acquire(), [$light, $heavy, $other]));
        $heavy->release();
        self::assertTrue($other->acquire(), 'the failed attempt must not leak slots');
    }

    public function testSlotsOfFailingKeyDoNotMakeAnotherKeyFail(): void
    {
        $name = self::uniqueName();
        $store = new SemaphoreStore(self::client());
        $store->save(new Key($name, 3), 60);

        Thrown::by(static fn () => $store->save(new Key($name, 3, 3), 60), SemaphoreAcquiringException::class);

        $light = new Key($name, 3, 2);
        $store->save($light, 60);
        self::assertTrue($store->exists($light));
    }

    public function testFailedReacquisitionRetainsSlots(): void
    {
        $store = new SemaphoreStore(self::client());
        $key = new Key(self::uniqueName(), 1);
        $store->save($key, 60);
        $failing = $this->createMock(ClientInterface::class);
        $failing->expects(self::once())->method('acquireLock')->willThrowException(new UnavailableException('no quorum'));

        Thrown::by(static fn () => (new SemaphoreStore($failing))->save($key, 60), UnavailableException::class);

        self::assertTrue($store->exists($key));
    }

    public function testLostSemaphoreCannotBeRefreshed(): void
    {
        $store = new SemaphoreStore(self::client());
        $key = new Key(self::uniqueName(), 1);
        $store->save($key, 60);
        self::assertTrue($store->exists(unserialize(serialize($key))), 'the key must survive serialization');
        self::client()->forceReleaseLock((string) $key, 'semaphores');
        self::assertFalse($store->exists($key));
        $this->expectException(SemaphoreExpiredException::class);
        $store->putOffExpiration($key, 60);
    }

    public function testFailedReleaseIsReportedAndCanBeRetried(): void
    {
        $store = new SemaphoreStore(self::client());
        $key = new Key(self::uniqueName(), 2, 2);
        $store->save($key, 60);
        $failing = $this->createStub(ClientInterface::class);
        $failing->method('releaseLock')->willThrowException(new UnavailableException('no quorum'));

        $error = Thrown::by(static fn () => (new SemaphoreStore($failing))->delete($key), SemaphoreReleasingException::class);

        self::assertStringContainsString('no quorum', $error->getMessage());
        $store->delete($key);
        self::assertTrue((new SemaphoreFactory($store))->createSemaphore((string) $key, 2, 2)->acquire());
    }

    public function testAnyWeightTakesOneRequestAndOneHolder(): void
    {
        $transport = new SpyTransport(self::client());
        $key = new Key(self::uniqueName(), 1 << 40, 1 << 39);

        (new SemaphoreStore(new Client($transport)))->save($key, 60);

        self::assertSame(['lock.acquire'], $transport->drainRoundTrips());
        self::assertCount(1, self::client()->lockInfo((string) $key, bucket: 'semaphores')['holders']);
    }
}
