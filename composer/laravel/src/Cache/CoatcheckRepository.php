<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Cache\Repository;

/**
 * Laravel's cache repository with limiters that wait in the daemon. They have the methods of
 * Redis::funnel() and Redis::throttle(), on every version of Laravel.
 */
final class CoatcheckRepository extends Repository
{
    /**
     * Limits how many processes run a callback at the same time.
     *
     * @param string $name
     */
    public function funnel($name)
    {
        return new Funnel($this->store, (string) $name);
    }

    /**
     * Limits how often a callback runs in a time.
     *
     * @param string $name
     */
    public function throttle($name)
    {
        return new Throttle($this->store, (string) $name);
    }
}
