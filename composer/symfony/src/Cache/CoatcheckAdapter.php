<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\Client\ClientInterface;
use Symfony\Component\Cache\Adapter\AbstractAdapter;
use Symfony\Component\Cache\Marshaller\MarshallerInterface;
use Symfony\Component\Cache\PruneableInterface;

/**
 * A cache adapter backed by coatcheck. Batches take one round trip, clear() runs in constant time,
 * and expired items need no pruning.
 *
 * Each namespace has its own bucket, so clearing a pool without a namespace does not affect
 * namespaced pools.
 */
final class CoatcheckAdapter extends AbstractAdapter implements PruneableInterface
{
    use CoatcheckAdapterTrait;

    public const DEFAULT_BUCKET = 'cache';

    /**
     * @param int $defaultLifetime in seconds, for items without a lifetime; 0 for no expiry
     * @param string $bucket the prefix of this adapter's bucket names
     * @param bool $evictable false for a pool whose items are state, which a full daemon must not evict
     * @param bool $holdsRateLimits true for a rate limiter's pool, whose short-lived items wait for no disk
     * @param NamespacePin|null $pin set by the bundle for a pool whose items must outlive a release
     *
     * @throws \Psr\Cache\InvalidArgumentException if the namespace contains reserved characters
     */
    public function __construct(
        ClientInterface $client,
        string $namespace = '',
        int $defaultLifetime = 0,
        ?MarshallerInterface $marshaller = null,
        string $bucket = self::DEFAULT_BUCKET,
        bool $evictable = true,
        bool $holdsRateLimits = false,
        ?NamespacePin $pin = null,
    ) {
        parent::__construct($namespace, $defaultLifetime);
        $this->init($client, $bucket, $namespace, $marshaller, $evictable, $pin);
        $this->holdsRateLimits = $holdsRateLimits;
    }
}
