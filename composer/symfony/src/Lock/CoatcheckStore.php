<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

use Coatcheck\Client\ClientInterface;
use Symfony\Component\Lock\Exception\InvalidTtlException;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\Store\ExpiringStoreTrait;

/**
 * Stores expiring locks that are owned by their Key. They survive the process, and a serialized key
 * can be used in another one.
 *
 * Blocking acquisitions wait in the local daemon's FIFO queue. Promotion and demotion are atomic; a
 * reader can be promoted only if it is the sole holder. TTLs have millisecond precision.
 *
 * A forked child does not inherit its parent's locks and cannot release them.
 */
final class CoatcheckStore extends AbstractCoatcheckStore
{
    use ExpiringStoreTrait;

    /**
     * The daemon's clock resolution. It is added to every lease, so that rounding cannot make a
     * lock expire before its Key does.
     */
    private const CLOCK_RESOLUTION_SECONDS = 0.001;

    /**
     * @param float $initialTtl the TTL in seconds until the first putOffExpiration()
     * @param float|null $maxWait the timeout for blocking acquisitions in seconds; null for none
     * @param string $bucket the namespace for lock names
     *
     * @throws InvalidTtlException if $initialTtl is not positive
     */
    public function __construct(
        ClientInterface $client,
        private readonly float $initialTtl = 300.0,
        ?float $maxWait = null,
        string $bucket = '',
    ) {
        self::checkTtl($initialTtl);
        parent::__construct($client, false, $initialTtl + self::CLOCK_RESOLUTION_SECONDS, $maxWait, $bucket);
    }

    /**
     * @throws InvalidTtlException if $ttl is not positive
     * @throws \Symfony\Component\Lock\Exception\LockConflictedException if the lock is not held
     * @throws \Symfony\Component\Lock\Exception\LockExpiredException if $ttl has already elapsed
     * @throws \Symfony\Component\Lock\Exception\LockStorageException if the request fails
     */
    public function putOffExpiration(Key $key, float $ttl): void
    {
        self::checkTtl($ttl);
        $key->reduceLifetime($ttl);
        $this->renew($key, $ttl + self::CLOCK_RESOLUTION_SECONDS);
        $this->checkNotExpired($key);
    }

    protected function acquire(Key $key, bool $shared, ?float $maxWait): float
    {
        $elapsed = parent::acquire($key, $shared, $maxWait);
        $key->reduceLifetime($this->initialTtl - $elapsed);
        $this->checkNotExpired($key);
        return $elapsed;
    }

    private static function checkTtl(float $seconds): void
    {
        if (!($seconds > 0)) {
            throw new InvalidTtlException("The lock TTL must be positive, got $seconds.");
        }
    }
}
