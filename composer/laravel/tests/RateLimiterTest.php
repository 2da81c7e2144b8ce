<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\SpyTransport;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\RateLimiting\AtomicRateLimiter;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Illuminate\Cache\RateLimiter;

/**
 * Tests the rate limiter that the container resolves.
 */
final class RateLimiterTest extends LaravelTestCase
{
    public function testLimiterIsReplacedOnlyForCoatcheckStores(): void
    {
        self::assertInstanceOf(AtomicRateLimiter::class, $this->limiter());
        $other = $this->createApplication(['cache.limiter' => 'memory', 'cache.stores.memory' => ['driver' => 'array']]);
        self::assertSame(RateLimiter::class, $other->make(RateLimiter::class)::class);
    }

    public function testNamedLimitersArePreserved(): void
    {
        $plain = new RateLimiter($this->cache());
        $plain->for('uploads', static fn () => 'limit');
        self::assertSame('limit', AtomicRateLimiter::replaceDefault($plain)->limiter('uploads')());
    }

    public function testHitsWaitForRestartingDaemon(): void
    {
        TestEnvironment::skipInQuickTier();
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . "/$this->prefix"]);
        $this->app = $this->createApplication(['coatcheck.dsn' => $daemon->socket]);
        $client = Client::connect($daemon->socket, ['transport' => 'stream']);
        for ($batch = 0; $batch < 50; $batch++) { // so that the replay takes a while
            $client->callAll(array_map(static fn (int $n) => ['kv.set', ['key' => "$batch:$n", 'value' => 'v']], range(1, 1000)));
        }
        $stopFile = "$daemon->socket.stop";
        $worker = ChildProcess::fork(function () use ($daemon, $stopFile): int {
            ini_set('coatcheck.socket', $daemon->socket); // selects the extension, if it is loaded
            for ($hits = 0; !file_exists($stopFile); $hits++) {
                $this->limiter()->hit('key', 600);
            }
            return $hits;
        });
        Daemon::eventually('the worker is running', fn () => $this->limiter()->attempts('key') > 0);
        for ($restarts = 0; $restarts < 5; $restarts++) {
            $daemon->stop();
            $daemon->restart();
            // Otherwise the worker could sleep through this uptime, and wait for several replays in a row.
            $hits = $this->limiter()->attempts('key');
            Daemon::eventually('the worker has resumed', fn () => $this->limiter()->attempts('key') > $hits);
        }
        touch($stopFile);
        self::assertSame($worker->wait(), $this->limiter()->attempts('key'));
    }

    public function testHitsCountTowardLimit(): void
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

    public function testClearResetsHits(): void
    {
        $limiter = $this->limiter();
        $limiter->hit('k', 60);
        $limiter->clear('k');
        self::assertSame(0, $limiter->attempts('k'));
        self::assertSame(0, $limiter->availableIn('k'));
        self::assertSame([], iterator_to_array($this->values()->keys(), false));
    }

    public function testAttemptStopsAtLimit(): void
    {
        $limiter = $this->limiter();
        self::assertSame('ran', $limiter->attempt('k', 1, static fn () => 'ran'));
        self::assertFalse($limiter->attempt('k', 1, static fn () => 'ran'));
    }

    public function testIncrementAcceptsPositiveAndNegativeAmounts(): void
    {
        $limiter = $this->limiter();
        self::assertSame(5, $limiter->increment('k', 60, 5));
        self::assertSame(3, $limiter->increment('k', 60, -2));
        self::assertSame(3, $limiter->attempts('k'));
    }

    public function testDecayAcceptsDateTime(): void
    {
        $this->limiter()->hit('k', now()->addMinutes(2));
        self::assertEqualsWithDelta(120_000, $this->values()->pttl('k'), 20_000);
        self::assertEqualsWithDelta(120, $this->limiter()->availableIn('k'), 3);
    }

    public function testHitUsesOneRoundTripAndPreservesTtl(): void
    {
        $transport = new SpyTransport($this->client());
        $store = new CoatcheckStore(new Client($transport), $this->prefix);
        $limiter = new AtomicRateLimiter($this->app->make('cache')->repository($store), $store);
        $limiter->hit('k', 60);
        $limiter->hit('k', 3600);
        self::assertSame(['kv.set kv.incr_by', 'kv.set kv.incr_by'], $transport->drainRoundTrips());
        self::assertEqualsWithDelta(60_000, $this->values()->pttl('k'), 20_000);
        self::assertEqualsWithDelta(60_000, $this->values()->pttl('k:timer'), 20_000);
    }

    /** A counter that expires during a hit must not be recreated without a TTL. */
    public function testCounterAlwaysHasTtlUnderContention(): void
    {
        $start = microtime(true);
        $counts = ChildProcess::race(4, function (): array {
            $limiter = $this->limiter();
            $values = $this->values();
            $hits = 0;
            $restarts = 0;
            $withoutTtl = 0;
            for ($until = microtime(true) + 3; microtime(true) < $until;) {
                $restarts += $limiter->hit('k', 1) === 1 ? 1 : 0;
                $hits++;
                $withoutTtl += $values->pttl('k') === -1 ? 1 : 0;
                usleep(1_000);
            }
            return [$hits, $restarts, $withoutTtl];
        });
        $sums = array_map(array_sum(...), [array_column($counts, 0), array_column($counts, 1), array_column($counts, 2)]);
        [$hits, $restarts, $withoutTtl] = $sums;
        self::assertGreaterThan(100, $hits);
        self::assertSame(0, $withoutTtl);
        self::assertGreaterThanOrEqual(2, $restarts, 'the counter must expire every second');
        self::assertLessThanOrEqual(1 + (int) (microtime(true) - $start), $restarts, 'each window must start only once');
        Daemon::eventually('the counter has expired', fn () => $this->limiter()->attempts('k') === 0);
    }

    public function testConcurrentHitsAreNotLost(): void
    {
        ChildProcess::race(10, function (): void {
            for ($n = 0; $n < 20; $n++) {
                $this->limiter()->hit('k', 60);
            }
        });
        self::assertSame(200, $this->limiter()->attempts('k'));
    }

    public function testStoreSupportsDefaultLimiter(): void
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
