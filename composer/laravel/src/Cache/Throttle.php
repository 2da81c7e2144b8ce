<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Redis\Limiters\DurationLimiterBuilder;

/**
 * Runs a callback at most allow() times in every() seconds. If there were more, it waits for the
 * next period, for block() seconds at most.
 *
 * @property CoatcheckStore $connection
 */
final class Throttle extends DurationLimiterBuilder
{
    use Limiter;

    public function then(callable $callback, ?callable $failure = null)
    {
        $key = "throttle:$this->name";
        $values = $this->connection->client()->bucket($this->connection->valuesBucket());
        $deadline = hrtime(true) + (int) ($this->timeout * 1e9);
        while ($this->connection->incrementOrCreate($key, 1, Numbers::toLive($this->decay)) > $this->maxLocks) {
            $leftMs = max(1, $values->pttl($key)); // below 0 when the period has just ended
            if (hrtime(true) + $leftMs * 1_000_000 > $deadline) {
                return $this->fail($failure);
            }
            usleep($leftMs * 1000);
        }
        return $callback();
    }
}
