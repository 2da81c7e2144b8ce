<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Redis\Limiters\DurationLimiterBuilder;

/**
 * Limits a callback to allow() executions per window of every() seconds. Once the limit is reached,
 * callers wait up to block() seconds for the next window.
 *
 * @property CoatcheckStore $connection
 */
final class Throttle extends DurationLimiterBuilder
{
    use LimiterTrait;

    /**
     * @throws \Coatcheck\Exception if the request fails
     * @throws \Illuminate\Contracts\Redis\LimiterTimeoutException on timeout, if $failure is null
     * @throws \Illuminate\Cache\Limiters\LimiterTimeoutException in the same case, on Laravel
     *     versions that have this class
     */
    public function then(callable $callback, ?callable $failure = null)
    {
        $key = Arguments::toKey("throttle:$this->name");
        $values = $this->connection->client()->bucket($this->connection->locksBucket());
        $deadline = hrtime(true) + (int) (Arguments::toWaitSeconds($this->timeout) * 1e9);
        while ($values->incr($key, 1, Arguments::toTtlSeconds($this->decay)) > $this->maxLocks) {
            $remainingMs = max(1, $values->pttl($key)); // negative if the window just expired
            if (hrtime(true) + $remainingMs * 1_000_000 > $deadline) {
                return $this->handleTimeout($failure);
            }
            usleep($remainingMs * 1000);
        }
        return $callback();
    }
}
