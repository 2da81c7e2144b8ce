<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Cache;

use Cache\IntegrationTests\CachePoolTest;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use Psr\Cache\CacheItemPoolInterface;

/**
 * Runs the PSR-6 integration tests against CoatcheckTagAwareAdapter.
 */
final class PsrTagAwarePoolTest extends CachePoolTest
{
    use ClientTestTrait;

    private string $name;

    public function createCachePool(): CacheItemPoolInterface
    {
        $this->name ??= self::uniqueName();
        return new CoatcheckTagAwareAdapter(self::client(), $this->name);
    }
}
