<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\Tests\Support\Cluster;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\ConnectionException;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\Laravel\Tests\Support\UniqueJob;
use Coatcheck\OutcomeUnknownException;
use Coatcheck\ProtocolException;
use Coatcheck\TimeoutException;
use Coatcheck\UnavailableException;
use Illuminate\Cache\Repository;
use Illuminate\Contracts\Cache\Repository as RepositoryContract;
use Illuminate\Queue\Middleware\WithoutOverlapping;
use Illuminate\Session\Middleware\StartSession;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\Attributes\TestWith;

/**
 * Tests that an outage leaves no lock held for ever, and which requests are retried for that.
 */
final class LockOutageTest extends LaravelTestCase
{
    private int $attempts = 0;

    public function testJobReleasesItsLockAfterStalledQuorum(): void
    {
        TestEnvironment::skipInQuickTier();
        $directory = getenv('COATCHECK_TEST_DIR') . '/stalled';
        mkdir($directory);
        $cluster = new Cluster($directory, firstHost: 21);
        $agent = $cluster->startAgent();
        $store = $this->interceptReleases(Client::connect($agent->socket), function (\Closure $send) use ($cluster) {
            if ($this->attempts === 3) {
                $cluster->resume();
            }
            return $send();
        });
        $this->app->instance(RepositoryContract::class, new Repository($store));
        $job = new UniqueJob('order-1');
        $middleware = new WithoutOverlapping('order-1');

        $middleware->handle($job, static fn () => $cluster->pause());

        self::assertGreaterThanOrEqual(3, $this->attempts);
        self::assertFalse($store->lock($middleware->getLockKey($job))->isLocked());
    }

    /** @dataProvider transientFailures */
    #[DataProvider('transientFailures')]
    public function testHolderRetriesReleaseOfLockWithoutExpiry(string $class): void
    {
        $store = $this->interceptReleases(
            $this->client(),
            fn (\Closure $send) => $this->attempts === 1 ? throw new $class('outage') : $send(),
        );
        $lock = $store->lock('foo');
        $lock->get();
        self::assertTrue($lock->release());
        self::assertSame(2, $this->attempts);
        self::assertFalse($lock->isLocked());
    }

    /** @return list<array{class-string}> */
    public static function transientFailures(): array
    {
        return [[UnavailableException::class], [OutcomeUnknownException::class], [TimeoutException::class], [ConnectionException::class]];
    }

    public function testRetrySparesNextHolderWithSameOwner(): void
    {
        $next = $this->cache()->lock('foo', 0, 'shared owner');
        $store = $this->interceptReleases($this->client(), function (\Closure $send) use ($next) {
            $response = $send();
            if ($this->attempts > 1) {
                return $response;
            }
            self::assertTrue($next->get());
            throw self::createLostResponse();
        });
        $lock = $store->lock('foo', 0, 'shared owner');
        $lock->get();
        self::assertTrue($lock->release());
        self::assertTrue($next->isLocked());
    }

    public function testOtherReleasesAreNotRetried(): void
    {
        $store = $this->interceptReleases($this->client(), static fn () => throw new UnavailableException('outage'));
        $expiring = $store->lock('expiring', 60);
        $expiring->get();
        $held = $store->lock('foo');
        $held->get();
        $contender = $store->lock('foo');
        $contender->get();
        $restored = $store->restoreLock('foo', $held->owner());
        $this->app->make(StartSession::class); // begins a web request
        foreach ([$expiring->release(...), $contender->release(...), $restored->release(...), $held->forceRelease(...)] as $release) {
            $this->attempts = 0;
            Thrown::by($release, UnavailableException::class);
            self::assertSame(1, $this->attempts);
        }
    }

    /**
     * @testWith ["info"]
     *           ["release"]
     */
    #[TestWith(['info'])]
    #[TestWith(['release'])]
    public function testWorkerRetriesForceRelease(string $failingAction): void
    {
        $store = $this->intercept(
            $failingAction,
            $this->client(),
            fn (\Closure $send) => $this->attempts === 1 ? throw new UnavailableException('outage') : $send(),
        );
        $held = $this->cache()->lock('unique job');
        $held->get();
        $store->lock('unique job')->forceRelease();
        self::assertFalse($held->isLocked());
    }

    public function testRetriedForceReleaseSparesNextHolder(): void
    {
        $next = $this->cache()->lock('unique job');
        $store = $this->interceptReleases($this->client(), function (\Closure $send) use ($next) {
            $response = $send();
            if ($this->attempts > 1) {
                return $response;
            }
            self::assertTrue($next->get());
            throw self::createLostResponse();
        });
        $this->cache()->lock('unique job')->get();
        $store->lock('unique job')->forceRelease();
        self::assertTrue($next->isOwnedByCurrentProcess());
    }

    public function testLockWithoutExpiryIsAcquiredAfterTheConnectionDrops(): void
    {
        $store = $this->intercept('acquire', $this->client(), function (\Closure $send) {
            $response = $send();
            return $this->attempts === 1 ? throw ExceptionFactory::create(ConnectionException::class, 'closed', outcomeUnknown: true) : $response;
        });
        $lock = $store->lock('foo');
        self::assertTrue($lock->get());
        self::assertTrue($lock->release());
    }

    public function testOnlyFirstReleaseIsRetried(): void
    {
        $store = $this->interceptReleases(
            $this->client(),
            fn () => throw $this->attempts === 1 ? new ProtocolException('permanent') : new UnavailableException('outage'),
        );
        $lock = $store->lock('foo');
        $lock->get();
        Thrown::by($lock->release(...), ProtocolException::class);
        Thrown::by($lock->release(...), UnavailableException::class);
        self::assertSame(2, $this->attempts);
    }

    public function testHolderRetriesReleaseAfterRemovingTheExpiry(): void
    {
        $store = $this->interceptReleases(
            $this->client(),
            fn (\Closure $send) => $this->attempts === 1 ? throw new UnavailableException('outage') : $send(),
        );
        $lock = $store->lock('foo', 60);
        $lock->get();
        $lock->refresh(0);
        self::assertTrue($lock->release());
        self::assertFalse($lock->isLocked());
    }

    public function testJobRunsAfterItsAcquisitionHadAnUnknownOutcome(): void
    {
        $store = $this->intercept('acquire', $this->client(), function (\Closure $send) {
            if ($this->attempts === 2) {
                throw new UnavailableException('no quorum');
            }
            $response = $send();
            return $this->attempts === 1 ? throw self::createLostResponse() : $response;
        });
        $this->app->instance(RepositoryContract::class, new Repository($store));
        $job = new UniqueJob('order-1');
        $middleware = new WithoutOverlapping('order-1');
        $runs = 0;

        $middleware->handle($job, static function () use (&$runs) {
            $runs++;
        });

        self::assertSame(1, $runs);
        self::assertFalse($store->lock($middleware->getLockKey($job))->isLocked());
    }

    public function testOtherAcquisitionsAreNotRetried(): void
    {
        foreach ([60 => self::createLostResponse(), 0 => new UnavailableException('no quorum')] as $seconds => $failure) {
            $this->attempts = 0;
            $store = $this->intercept('acquire', $this->client(), static fn () => throw $failure);
            Thrown::by($store->lock('foo', $seconds)->get(...), $failure::class);
            self::assertSame(1, $this->attempts);
        }
    }

    public function testRetriesEnd(): void
    {
        TestEnvironment::skipInQuickTier();
        $store = $this->interceptReleases($this->client(), static fn () => throw new UnavailableException('outage'));
        $lock = $store->lock('foo');
        $lock->get();
        Thrown::by($lock->release(...), UnavailableException::class);
        self::assertGreaterThan(1, $this->attempts);
        self::assertLessThanOrEqual(151, $this->attempts, 'five retries per second, for 30 s');
    }

    private static function createLostResponse(): \Throwable
    {
        return ExceptionFactory::create(OutcomeUnknownException::class, 'lost response', outcomeUnknown: true);
    }

    private function interceptReleases(Client $client, \Closure $intercept): CoatcheckStore
    {
        return $this->intercept('release', $client, $intercept);
    }

    /**
     * @param string $action the end of the names of the methods to intercept
     * @param \Closure(\Closure): mixed $intercept replaces each such request; its argument sends it
     */
    private function intercept(string $action, Client $client, \Closure $intercept): CoatcheckStore
    {
        $transport = $this->createStub(TransportInterface::class);
        $transport->method('call')->willReturnCallback(function (string $method, array $params) use ($action, $client, $intercept) {
            $send = static fn () => $client->call($method, $params);
            if (!str_ends_with($method, $action)) {
                return $send();
            }
            $this->attempts++;
            return $intercept($send);
        });
        return new CoatcheckStore(new Client($transport), $this->prefix);
    }
}
