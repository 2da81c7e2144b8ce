<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Cache;

use Cache\IntegrationTests\CachePoolTest;
use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use Psr\Cache\CacheItemPoolInterface;

/**
 * Runs the PSR-6 integration tests against CoatcheckAdapter.
 */
final class PsrPoolTest extends CachePoolTest
{
    use ClientTestTrait;

    private string $name;

    public function createCachePool(): CacheItemPoolInterface
    {
        $this->name ??= self::uniqueName();
        return new CoatcheckAdapter(self::client(), $this->name);
    }
}
