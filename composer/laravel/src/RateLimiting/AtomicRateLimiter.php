<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\RateLimiting;

use Coatcheck\Laravel\Cache\Arguments;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Illuminate\Cache\RateLimiter;
use Illuminate\Contracts\Cache\Repository;
use Mockery\LegacyMockInterface;

/**
 * A rate limiter that records a hit in one round trip. Each counter is created atomically with its
 * TTL, so it always expires and no hit is lost.
 *
 * @final only by convention, so that applications can mock it through Laravel's facade
 */
class AtomicRateLimiter extends RateLimiter
{
    public function __construct(Repository $cache, private readonly CoatcheckStore $store)
    {
        parent::__construct($cache);
    }

    /** Returns a replacement for the default limiter if that uses a coatcheck store. */
    public static function replaceDefault(RateLimiter $limiter): RateLimiter
    {
        /** @psalm-suppress TypeDoesNotContainType Mockery is not installed */
        $store = $limiter->cache instanceof LegacyMockInterface ? null : $limiter->cache->getStore();
        if ($limiter::class !== RateLimiter::class || !$store instanceof CoatcheckStore) {
            return $limiter;
        }
        $atomic = new self($limiter->cache, $store);
        $atomic->limiters = $limiter->limiters;
        return $atomic;
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function hit($key, $decaySeconds = 60)
    {
        return $this->increment($key, $decaySeconds);
    }

    /**
     * @param \DateTimeInterface|\DateInterval|numeric|null $decaySeconds the TTL, if this call creates
     *     the counter; 0 or less creates none
     * @return int the number of hits so far
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function increment($key, $decaySeconds = 60, $amount = 1)
    {
        $key = $this->cleanRateLimiterKey($key);
        $common = ['bucket' => $this->store->valuesBucket(), 'bookkeeping' => true]; // a throttled page waits for no disk
        $counter = $common + ['key' => Arguments::toKey($key), 'delta' => Arguments::toInteger($amount)];
        $seconds = is_numeric($decaySeconds) || $decaySeconds === null ? $decaySeconds : $this->secondsUntil($decaySeconds);
        if ($seconds !== null && $seconds <= 0) {
            return $this->store->client()->call('kv.incr_by', $counter + ['missing' => 'fail']) ?? $counter['delta'];
        }
        $ttl = $seconds === null ? [] : Arguments::toTtlParams($seconds);
        $availableAt = $this->store->serialize($this->availableAt((int) Arguments::toWaitSeconds($seconds)));
        $timer = $common + ['key' => Arguments::toKey("$key:timer"), 'value' => $availableAt];
        // tooManyAttempts() resets a counter that has no timer, so the timer must be written first.
        // A cluster never reorders a write that returns the old value.
        return $this->store->client()->callAll([
            ['kv.set', $timer + ['nx' => true, 'get' => true] + $ttl],
            ['kv.incr_by', $counter + $ttl],
        ])[1];
    }
}
