<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\Laravel\Tests\Support\UniqueJob;
use Illuminate\Bus\UniqueLock;
use Illuminate\Cache\Repository as Cache;
use Illuminate\Console\Scheduling\CacheEventMutex;
use Illuminate\Console\Scheduling\CacheSchedulingMutex;
use Illuminate\Console\Scheduling\Event;
use Illuminate\Console\Scheduling\EventMutex;
use Illuminate\Queue\Middleware\WithoutOverlapping;
use Illuminate\Support\Defer\DeferredCallbackCollection;

/**
 * Tests the Laravel features built on locks: unique jobs, overlap prevention and limiters.
 */
final class FrameworkLocksTest extends LaravelTestCase
{
    public function testUniqueJobLockSurvivesRequestAndIsReleasedByWorker(): void
    {
        $acquire = fn () => (new UniqueLock($this->cache()))->acquire(new UniqueJob('order-1'));
        self::assertTrue(ChildProcess::fork($acquire)->wait(), 'the dispatching process must acquire the lock');
        self::assertFalse($acquire());
        self::assertTrue((new UniqueLock($this->cache()))->acquire(new UniqueJob('order-2')));
        ChildProcess::fork(fn () => $this->releaseFromWorker(new UniqueJob('order-1')))->wait();
        self::assertTrue($acquire());
    }

    public function testWithoutOverlappingMiddlewareReleasesOverlappingJob(): void
    {
        $this->app->instance(\Illuminate\Contracts\Cache\Repository::class, $this->cache());
        $ran = [];
        $job = new UniqueJob('order-1');
        (new WithoutOverlapping('order-1'))->handle($job, function ($job) use (&$ran): void {
            $ran[] = 'first';
            (new WithoutOverlapping('order-1'))->handle($job, function () use (&$ran): void {
                $ran[] = 'overlapping';
            });
        });
        (new WithoutOverlapping('order-1'))->handle($job, function () use (&$ran): void {
            $ran[] = 'second';
        });
        self::assertSame(['first', 'second'], $ran);
        self::assertSame(1, $job->releases);
    }

    public function testEventMutexPreventsOverlap(): void
    {
        $mutex = $this->app->make(EventMutex::class);
        $event = new Event($mutex, 'php artisan report');
        // exists() must not acquire the lock, even briefly.
        $exists = static fn () => count(array_filter(range(1, 100), static fn () => $mutex->exists($event)));
        self::assertSame([0, 0, 0, 0], ChildProcess::race(4, $exists));
        self::assertTrue(ChildProcess::fork(static fn () => (bool) $mutex->create($event))->wait());
        self::assertFalse((bool) $mutex->create($event));
        self::assertTrue($mutex->exists($event));
        $mutex->forget($event);
        self::assertFalse($mutex->exists($event));
        self::assertTrue((bool) $mutex->create($event));
    }

    public function testSchedulingMutexHasOneWinner(): void
    {
        $event = new Event(new CacheEventMutex($this->app->make('cache')), 'php artisan report');
        $time = now();
        $results = ChildProcess::race(20, fn () => (new CacheSchedulingMutex($this->app->make('cache')))->create($event, $time));
        self::assertCount(1, array_keys($results, true, true), json_encode($results));
    }

    public function testFlexibleRefreshesValueAfterResponse(): void
    {
        $this->requireCacheMethod('flexible', 'Laravel 11');
        $deferred = new DeferredCallbackCollection();
        $this->app->instance(DeferredCallbackCollection::class, $deferred);
        foreach ([$this->cache(), $this->cache()->tags('t')] as $cache) {
            $calls = 0;
            $compute = static function () use (&$calls): int {
                return ++$calls;
            };
            self::assertSame(1, $cache->flexible('k', [60, 120], $compute));
            self::assertSame(1, $cache->flexible('k', [0, 120], $compute), 'the stale value must be served');
            $deferred->invoke();
            self::assertSame(2, $cache->flexible('k', [60, 120], $compute));
        }
    }

    public function testFunnelLimitsConcurrency(): void
    {
        $enter = fn (callable $callback) => $this->cache()->funnel('reports')->limit(2)->releaseAfter(60)->block(0)->then(
            $callback,
            static fn () => 'full',
        );
        self::assertSame('full', $enter(static fn () => $enter(static fn () => $enter(static fn () => 'a third'))));
        self::assertSame('again', $enter(static fn () => 'again'));
        $this->expectExceptionMessage('Timed out after 0s waiting for limiter [reports].');
        $enter(fn () => $enter(fn () => $this->cache()->funnel('reports')->limit(2)->block(0)->then(static fn () => 'a third')));
    }

    public function testFunnelBlocksUntilSlotIsFree(): void
    {
        $holder = ChildProcess::fork(fn (\Closure $send) => $this->cache()->funnel('reports')->limit(1)->then(function () use ($send) {
            $send('in');
            usleep(100_000); // holds the slot
            return 'out';
        }));
        self::assertSame('in', $holder->receive());
        self::assertSame('ran', $this->cache()->funnel('reports')->limit(1)->block(30)->then(static fn () => 'ran'));
        self::assertSame('out', $holder->wait());
    }

    public function testThrottleLimitsCallsPerWindow(): void
    {
        $run = fn (int $block) => $this->cache()->throttle('mails')->allow(2)->every(1)->block($block)->then(
            static fn () => 'ran',
            static fn () => 'too many',
        );
        $first = [$run(0), $run(0), $run(0)];
        self::assertSame(['ran', 'ran', 'too many'], $first);
        self::assertSame('ran', $run(30), 'must run in the next window');
    }

    public function testWithoutOverlappingHoldsLock(): void
    {
        $this->requireCacheMethod('withoutOverlapping', 'Laravel 12');
        self::assertSame('ran', $this->cache()->withoutOverlapping('report', function () {
            self::assertTrue($this->cache()->lock('report')->isLocked());
            return 'ran';
        }));
        self::assertFalse($this->cache()->lock('report')->isLocked());
    }

    private function requireCacheMethod(string $method, string $version): void
    {
        if (!method_exists(Cache::class, $method)) {
            self::markTestSkipped("Cache::$method() requires $version");
        }
    }

    /** Force-releases the lock like CallQueuedHandler, which does not have the owner token. */
    private function releaseFromWorker(UniqueJob $job): void
    {
        $lock = new UniqueLock($this->cache());
        if (method_exists($lock, 'release')) {
            $lock->release($job);
        } else {
            $this->cache()->lock('laravel_unique_job:' . $job::class . $job->uniqueId)->forceRelease();
        }
    }
}
