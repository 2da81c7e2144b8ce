<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Cache\Repository;

/**
 * Adds equivalents of Redis::funnel() and Redis::throttle() to the cache repository.
 */
final class CoatcheckRepository extends Repository
{
    /**
     * Creates a concurrency limiter.
     *
     * @param string $name
     * @return Funnel
     */
    public function funnel($name)
    {
        return new Funnel($this->store, (string) $name);
    }

    /**
     * Creates a fixed-window rate limiter.
     *
     * @param string $name
     * @return Throttle
     */
    public function throttle($name)
    {
        return new Throttle($this->store, (string) $name);
    }
}
