<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Cache;

use Cache\IntegrationTests\SimpleCacheTest;
use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use Psr\SimpleCache\CacheInterface;
use Symfony\Component\Cache\Psr16Cache;

/**
 * Runs the PSR-16 integration tests against CoatcheckAdapter, wrapped in Psr16Cache.
 */
final class PsrSimpleCacheTest extends SimpleCacheTest
{
    use ClientTestTrait;

    private string $name;

    public function createSimpleCache(): CacheInterface
    {
        $this->name ??= self::uniqueName();
        return new Psr16Cache(new CoatcheckAdapter(self::client(), $this->name));
    }
}
