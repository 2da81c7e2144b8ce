<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

use Coatcheck\Client\ClientInterface;
use Symfony\Component\Lock\Key;

/**
 * Locks that belong to this process, as in Symfony's FlockStore. They need no TTL, survive
 * kernel.reset, and are released as soon as the process exits. Their keys cannot be serialized.
 */
final class BoundCoatcheckStore extends DaemonStore
{
    /**
     * @param float $lease how many seconds a lock lasts without renewal
     * @param float|null $maxWait how many seconds a blocking acquisition waits; null for no limit
     * @param string $bucket a separate keyspace for the names of these locks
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
     * The lock lasts as long as the process. This call verifies that it is still held.
     */
    public function putOffExpiration(Key $key, float $ttl): void
    {
        $this->renew($key, $this->lease);
    }

    protected function take(Key $key, bool $shared, ?float $maxWait): float
    {
        $key->markUnserializable();
        return parent::take($key, $shared, $maxWait);
    }
}
