<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

use Coatcheck\Client\ClientInterface;
use Symfony\Component\Lock\Exception\InvalidTtlException;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\Store\ExpiringStoreTrait;

/**
 * Locks that belong to their key. They outlive the process until their time is over, and a
 * serialised key works in another process.
 *
 * The daemon does the waiting: one request, first in first out, no polling. The daemon also
 * converts a lock between shared and exclusive in one step. Only a sole reader can become the
 * writer. TTLs are exact to a millisecond.
 *
 * A forked process does not hold its parent's locks. Neither its copy of the key nor the destructor
 * of its copy of the Lock releases anything.
 */
final class CoatcheckStore extends DaemonStore
{
    use ExpiringStoreTrait;

    /**
     * The daemon counts in whole milliseconds, so a lease may start almost one millisecond early.
     * The store asks for one more, so that the lease never ends before the key does.
     */
    private const CLOCK_STEP_SECONDS = 0.001;

    /**
     * @param float $initialTtl how many seconds a lock lasts until putOffExpiration()
     * @param float|null $maxWait how many seconds a blocking acquisition waits; null for no limit,
     *     as in Symfony
     * @param string $bucket a separate keyspace for the names of these locks
     *
     * @throws InvalidTtlException when $initialTtl is not above 0
     */
    public function __construct(
        ClientInterface $client,
        private readonly float $initialTtl = 300.0,
        ?float $maxWait = null,
        string $bucket = '',
    ) {
        self::checkTtl($initialTtl);
        parent::__construct($client, false, $initialTtl + self::CLOCK_STEP_SECONDS, $maxWait, $bucket);
    }

    public function putOffExpiration(Key $key, float $ttl): void
    {
        self::checkTtl($ttl);
        $key->reduceLifetime($ttl);
        $this->renew($key, $ttl + self::CLOCK_STEP_SECONDS);
        $this->checkNotExpired($key);
    }

    protected function take(Key $key, bool $shared, ?float $maxWait): float
    {
        $spent = parent::take($key, $shared, $maxWait);
        $key->reduceLifetime($this->initialTtl - $spent);
        $this->checkNotExpired($key);
        return $spent;
    }

    private static function checkTtl(float $seconds): void
    {
        if (!($seconds > 0)) {
            throw new InvalidTtlException("a lock must last longer than 0 seconds, not $seconds");
        }
    }
}
