<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\BusyException;
use Coatcheck\Client\Token;
use Illuminate\Redis\Limiters\ConcurrencyLimiterBuilder;

/**
 * Runs a callback while fewer than limit() processes do. Those that wait are served in the order in
 * which they came. A place is free after releaseAfter() seconds at the latest.
 *
 * @property CoatcheckStore $connection
 */
final class Funnel extends ConcurrencyLimiterBuilder
{
    use Limiter;

    /** @throws \Coatcheck\Exception if the request fails */
    public function then(callable $callback, ?callable $failure = null)
    {
        $client = $this->connection->client();
        $bucket = $this->connection->valuesBucket();
        $name = "funnel:$this->name";
        $token = Token::random();
        try {
            $client->acquireLock(
                $name,
                $token,
                Numbers::ofLease($this->releaseAfter),
                (float) $this->timeout,
                bucket: $bucket,
                slots: max(1, (int) $this->maxLocks),
            );
        } catch (BusyException) {
            return $this->fail($failure);
        }
        try {
            return $callback();
        } finally {
            $client->releaseLock($name, $token, $bucket);
        }
    }
}
