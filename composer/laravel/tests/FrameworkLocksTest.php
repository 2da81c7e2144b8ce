<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\Laravel\Tests\Support\UniqueJob;
use Coatcheck\Tests\Packages\ChildProcess;
use Illuminate\Bus\UniqueLock;
use Illuminate\Cache\Repository as Cache;
use Illuminate\Console\Scheduling\CacheEventMutex;
use Illuminate\Console\Scheduling\CacheSchedulingMutex;
use Illuminate\Console\Scheduling\Event;
use Illuminate\Console\Scheduling\EventMutex;
use Illuminate\Queue\Middleware\WithoutOverlapping;
use Illuminate\Support\Defer\DeferredCallbackCollection;

/**
 * Laravel's features that use locks: unique jobs, jobs that do not overlap, the scheduler.
 */
final class FrameworkLocksTest extends LaravelTestCase
{
    public function testAUniqueJobsLockOutlivesTheRequestAndIsReleasedByTheWorker(): void
    {
        $acquire = fn () => (new UniqueLock($this->cache()))->acquire(new UniqueJob('order-1'));
        self::assertTrue(ChildProcess::fork($acquire)->wait(), 'the web request has ended, and its process too');
        self::assertFalse($acquire());
        self::assertTrue((new UniqueLock($this->cache()))->acquire(new UniqueJob('order-2')));
        ChildProcess::fork(fn () => $this->releaseAsTheWorkerDoes(new UniqueJob('order-1')))->wait();
        self::assertTrue($acquire());
    }

    public function testAJobDoesNotOverlapItself(): void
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

    public function testAScheduledEventRunsOnceAtATime(): void
    {
        $mutex = $this->app->make(EventMutex::class);
        $event = new Event($mutex, 'php artisan report');
        // To ask for the lock of an event does not take it.
        $exists = static fn () => count(array_filter(range(1, 100), static fn () => $mutex->exists($event)));
        self::assertSame([0, 0, 0, 0], ChildProcess::race(4, $exists));
        self::assertTrue(ChildProcess::fork(static fn () => (bool) $mutex->create($event))->wait());
        self::assertFalse((bool) $mutex->create($event));
        self::assertTrue($mutex->exists($event));
        $mutex->forget($event);
        self::assertFalse($mutex->exists($event));
        self::assertTrue((bool) $mutex->create($event));
    }

    public function testOneOfManyServersRunsAScheduledEvent(): void
    {
        $event = new Event(new CacheEventMutex($this->app->make('cache')), 'php artisan report');
        $time = now();
        $answers = ChildProcess::race(20, fn () => (new CacheSchedulingMutex($this->app->make('cache')))->create($event, $time));
        self::assertCount(1, array_keys($answers, true, true), json_encode($answers));
    }

    public function testAFlexibleValueIsRefreshedAfterTheResponse(): void
    {
        $this->needs('flexible', 'Laravel 11');
        $this->app->instance(DeferredCallbackCollection::class, $deferred = new DeferredCallbackCollection());
        foreach ([$this->cache(), $this->cache()->tags('t')] as $cache) {
            $made = 0;
            $make = static function () use (&$made): int {
                return ++$made;
            };
            self::assertSame(1, $cache->flexible('k', [60, 120], $make));
            self::assertSame(1, $cache->flexible('k', [0, 120], $make), 'stale, and answered at once');
            $deferred->invoke();
            self::assertSame(2, $cache->flexible('k', [60, 120], $make));
        }
    }

    public function testAFunnelLetsSoManyIn(): void
    {
        $in = fn (callable $do) => $this->cache()->funnel('reports')->limit(2)->releaseAfter(60)->block(0)->then(
            $do,
            static fn () => 'full',
        );
        self::assertSame('full', $in(static fn () => $in(static fn () => $in(static fn () => 'a third'))));
        self::assertSame('again', $in(static fn () => 'again'));
        $this->expectExceptionMessage('reports was not free within 0 s');
        $in(fn () => $in(fn () => $this->cache()->funnel('reports')->limit(2)->block(0)->then(static fn () => 'a third')));
    }

    public function testAFunnelWaitsInTheDaemon(): void
    {
        $holder = ChildProcess::fork(fn (\Closure $send) => $this->cache()->funnel('reports')->limit(1)->then(function () use ($send) {
            $send('in');
            usleep(100_000); // keeps the place for a while
            return 'out';
        }));
        self::assertSame('in', $holder->receive());
        self::assertSame('ran', $this->cache()->funnel('reports')->limit(1)->block(30)->then(static fn () => 'ran'));
        self::assertSame('out', $holder->wait());
    }

    public function testAThrottleLetsSoManyInWithinATime(): void
    {
        $run = fn (int $block) => $this->cache()->throttle('mails')->allow(2)->every(1)->block($block)->then(
            static fn () => 'ran',
            static fn () => 'too many',
        );
        $first = [$run(0), $run(0), $run(0)];
        self::assertSame(['ran', 'ran', 'too many'], $first);
        self::assertSame('ran', $run(30), 'in the next period');
    }

    public function testWithoutOverlappingRunsUnderTheLock(): void
    {
        $this->needs('withoutOverlapping', 'Laravel 12');
        self::assertSame('ran', $this->cache()->withoutOverlapping('report', function () {
            self::assertTrue($this->cache()->lock('report')->isLocked());
            return 'ran';
        }));
        self::assertFalse($this->cache()->lock('report')->isLocked());
    }

    private function needs(string $method, string $version): void
    {
        if (!method_exists(Cache::class, $method)) {
            self::markTestSkipped("Cache::$method() came with $version");
        }
    }

    /**
     * Releases the lock by force, as CallQueuedHandler does, because the worker does not know the
     * owner.
     */
    private function releaseAsTheWorkerDoes(UniqueJob $job): void
    {
        $lock = new UniqueLock($this->cache());
        method_exists($lock, 'release')
            ? $lock->release($job)
            : $this->cache()->lock('laravel_unique_job:' . $job::class . $job->uniqueId)->forceRelease();
    }
}
