<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Cache\IntegrationTests\SimpleCacheTest;
use Coatcheck\Client\Client;
use Coatcheck\Client\SimpleCache;
use Coatcheck\Client\Tests\Support\Daemon;
use Psr\SimpleCache\CacheInterface;

/**
 * Runs the PSR-16 conformance tests of cache/integration-tests.
 */
final class Psr16ConformanceTest extends SimpleCacheTest
{
    public function createSimpleCache(): CacheInterface
    {
        return new SimpleCache(Client::connect(Daemon::sharedSocket())->bucket('psr-16'));
    }
}
