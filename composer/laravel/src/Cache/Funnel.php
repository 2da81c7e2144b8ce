<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\BusyException;
use Coatcheck\Client\Token;
use Illuminate\Redis\Limiters\ConcurrencyLimiterBuilder;

/**
 * Limits a callback to limit() concurrent executions. Waiters are served in FIFO order on each
 * host, and a slot expires after releaseAfter() seconds.
 *
 * @property CoatcheckStore $connection
 */
final class Funnel extends ConcurrencyLimiterBuilder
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
        if ($this->maxLocks < 1) {
            return $this->handleTimeout($failure);
        }
        $client = $this->connection->client();
        $bucket = $this->connection->locksBucket();
        $name = Arguments::toKey("funnel:$this->name");
        $token = Token::random();
        try {
            $client->acquireLock(
                $name,
                $token,
                Arguments::toLeaseSeconds($this->releaseAfter),
                Arguments::toWaitSeconds($this->timeout),
                bucket: $bucket,
                slots: (int) $this->maxLocks,
            );
        } catch (BusyException) {
            return $this->handleTimeout($failure);
        }
        try {
            return $callback();
        } finally {
            $client->releaseLock($name, $token, $bucket);
        }
    }
}
