<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

use Coatcheck\Client\ClientInterface;
use Symfony\Component\Lock\Key;

/**
 * Stores process-bound locks, like Symfony's FlockStore. They need no TTL, survive kernel.reset,
 * and are released as soon as the process exits. Their keys cannot be serialized.
 */
final class BoundCoatcheckStore extends AbstractCoatcheckStore
{
    /**
     * @param float $lease the lease in seconds, which the daemon renews automatically
     * @param float|null $maxWait the timeout for blocking acquisitions in seconds; null for none
     * @param string $bucket the namespace for lock names
     */
    public function __construct(
        ClientInterface $client,
        private readonly float $lease = 30.0,
        ?float $maxWait = null,
        string $bucket = '',
    ) {
        parent::__construct($client, true, $lease, $maxWait, $bucket);
    }

    /**
     * Verifies that the lock is still held. $ttl is ignored, because the daemon renews the lease.
     *
     * @throws \Symfony\Component\Lock\Exception\LockConflictedException if the lock is not held
     * @throws \Symfony\Component\Lock\Exception\LockStorageException if the request fails
     */
    public function putOffExpiration(Key $key, float $ttl): void
    {
        $this->renew($key, $this->lease);
    }

    protected function acquire(Key $key, bool $shared, ?float $maxWait): float
    {
        $key->markUnserializable();
        return parent::acquire($key, $shared, $maxWait);
    }
}
