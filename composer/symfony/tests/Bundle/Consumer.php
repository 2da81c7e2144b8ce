<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Bundle;

use Coatcheck\Client\ClientInterface;
use Psr\Cache\CacheItemPoolInterface;
use Symfony\Component\Lock\LockFactory;
use Symfony\Contracts\Cache\CacheInterface;
use Symfony\Contracts\Cache\TagAwareCacheInterface;

/**
 * Exposes the autowired services to the tests.
 */
final class Consumer
{
    public function __construct(
        public readonly CacheInterface $plain,
        public readonly TagAwareCacheInterface $tagged,
        public readonly TagAwareCacheInterface $wrapped,
        public readonly CacheItemPoolInterface $app,
        public readonly TagAwareCacheInterface $appTagged,
        public readonly LockFactory $locks,
        public readonly ClientInterface $client,
    ) {
    }
}
