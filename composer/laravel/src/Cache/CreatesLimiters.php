<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

/**
 * Adds equivalents of Redis::funnel() and Redis::throttle() to a cache repository.
 *
 * @internal
 */
trait CreatesLimiters
{
    /**
     * Creates a concurrency limiter.
     *
     * @param \UnitEnum|string $name
     * @return Funnel
     */
    public function funnel($name)
    {
        /** @psalm-suppress InvalidArgument the store takes the place of the Redis connection */
        return new Funnel($this->getStore(), Arguments::toName($name));
    }

    /**
     * Creates a fixed-window rate limiter.
     *
     * @param \UnitEnum|string $name
     * @return Throttle
     */
    public function throttle($name)
    {
        /** @psalm-suppress InvalidArgument the store takes the place of the Redis connection */
        return new Throttle($this->getStore(), Arguments::toName($name));
    }
}
