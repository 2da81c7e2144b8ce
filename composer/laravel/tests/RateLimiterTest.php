<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\RateLimiting\AtomicRateLimiter;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\Tests\Packages\ChildProcess;
use Coatcheck\Tests\Packages\Daemon;
use Coatcheck\Tests\Packages\SpyTransport;
use Illuminate\Cache\RateLimiter;

/**
 * The rate limiter in Laravel's container.
 */
final class RateLimiterTest extends LaravelTestCase
{
    public function testTheLimiterIsOursWhereItsCountersAre(): void
    {
        self::assertInstanceOf(AtomicRateLimiter::class, $this->limiter());
        $other = $this->application(['cache.limiter' => 'memory', 'cache.stores.memory' => ['driver' => 'array']]);
        self::assertSame(RateLimiter::class, $other->make(RateLimiter::class)::class);
    }

    public function testLimitersThatWereNamedBeforeAreKept(): void
    {
        $plain = new RateLimiter($this->cache());
        $plain->for('uploads', static fn () => 'limit');
        self::assertSame('limit', AtomicRateLimiter::insteadOf($plain)->limiter('uploads')());
    }

    public function testHitsAreCountedUntilThereAreTooMany(): void
    {
        $limiter = $this->limiter();
        self::assertSame(0, $limiter->attempts('k'));
        self::assertSame(1, $limiter->hit('k', 60));
        self::assertFalse($limiter->tooManyAttempts('k', 2));
        self::assertSame(2, $limiter->hit('k', 60));
        self::assertTrue($limiter->tooManyAttempts('k', 2));
        self::assertSame(0, $limiter->remaining('k', 2));
        self::assertSame(0, $limiter->retriesLeft('k', 2));
        self::assertEqualsWithDelta(60, $limiter->availableIn('k'), 2);
    }

    public function testClearForgetsTheHits(): void
    {
        $limiter = $this->limiter();
        $limiter->hit('k', 60);
        $limiter->clear('k');
        self::assertSame(0, $limiter->attempts('k'));
        self::assertSame(0, $limiter->availableIn('k'));
        self::assertSame([], iterator_to_array($this->values()->keys(), false));
    }

    public function testAttemptRunsUntilItIsLimited(): void
    {
        $limiter = $this->limiter();
        self::assertSame('ran', $limiter->attempt('k', 1, static fn () => 'ran'));
        self::assertFalse($limiter->attempt('k', 1, static fn () => 'ran'));
    }

    public function testManyHitsAtOnceAndBack(): void
    {
        $limiter = $this->limiter();
        self::assertSame(5, $limiter->increment('k', 60, 5));
        self::assertSame(3, $limiter->increment('k', 60, -2));
        self::assertSame(3, $limiter->attempts('k'));
    }

    public function testTheDecayMayBeADate(): void
    {
        $this->limiter()->hit('k', now()->addMinutes(2));
        self::assertEqualsWithDelta(120_000, $this->values()->pttl('k'), 20_000);
        self::assertEqualsWithDelta(120, $this->limiter()->availableIn('k'), 3);
    }

    public function testCounterAndTimerGetTheirTimeInOneRoundTripAndKeepIt(): void
    {
        $transport = new SpyTransport($this->client());
        $store = new CoatcheckStore(new Client($transport), $this->prefix);
        $limiter = new AtomicRateLimiter($this->app->make('cache')->repository($store), $store);
        $limiter->hit('k', 60);
        $limiter->hit('k', 3600);
        self::assertSame(['kv.setnx kv.incr_by', 'kv.setnx kv.incr_by'], $transport->drainRoundTrips());
        self::assertEqualsWithDelta(60_000, $this->values()->pttl('k'), 20_000);
        self::assertEqualsWithDelta(60_000, $this->values()->pttl('k:timer'), 20_000);
    }

    /** A counter that expires between two steps must not be created again without an expiry. */
    public function testACounterThatIsHammeredOverItsEndStillEnds(): void
    {
        $began = microtime(true);
        $counts = ChildProcess::race(4, function (): array {
            $limiter = $this->limiter();
            $values = $this->values();
            $withoutEnd = $hits = $restarts = 0;
            for ($until = microtime(true) + 3; microtime(true) < $until;) {
                $restarts += $limiter->hit('k', 1) === 1 ? 1 : 0;
                $hits++;
                $withoutEnd += $values->pttl('k') === -1 ? 1 : 0;
                usleep(1_000);
            }
            return [$hits, $restarts, $withoutEnd];
        });
        $sums = array_map(array_sum(...), [array_column($counts, 0), array_column($counts, 1), array_column($counts, 2)]);
        [$hits, $restarts, $withoutEnd] = $sums;
        self::assertGreaterThan(100, $hits);
        self::assertSame(0, $withoutEnd);
        self::assertGreaterThanOrEqual(2, $restarts, 'a counter ends after a second');
        self::assertLessThanOrEqual(1 + (int) (microtime(true) - $began), $restarts, 'only one process begins the next');
        Daemon::eventually('the counter has ended', fn () => $this->limiter()->attempts('k') === 0);
    }

    public function testNoHitOfManyProcessesIsLost(): void
    {
        ChildProcess::race(10, function (): void {
            for ($n = 0; $n < 20; $n++) {
                $this->limiter()->hit('k', 60);
            }
        });
        self::assertSame(200, $this->limiter()->attempts('k'));
    }

    public function testLaravelsOwnLimiterWorksOnTheStoreToo(): void
    {
        $limiter = new RateLimiter($this->cache());
        self::assertSame(1, $limiter->hit('k', 60));
        self::assertSame(2, $limiter->hit('k', 60));
        self::assertTrue($limiter->tooManyAttempts('k', 2));
        self::assertEqualsWithDelta(60_000, $this->values()->pttl('k'), 20_000);
    }

    private function limiter(): RateLimiter
    {
        return $this->app->make(RateLimiter::class);
    }
}
