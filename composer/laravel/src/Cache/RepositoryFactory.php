<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\ClientRegistry;
use Coatcheck\Laravel\Keyspace\KeyspaceClaims;
use Coatcheck\Laravel\Session\RequestTracker;
use Coatcheck\Laravel\Tenancy\SwitchDetector;
use Coatcheck\Laravel\Tenancy\Tenancy;
use Illuminate\Cache\CacheManager;
use Illuminate\Config\Repository as Config;
use Illuminate\Contracts\Events\Dispatcher;
use Illuminate\Contracts\Foundation\Application;
use Mockery\LegacyMockInterface;

/**
 * Creates the repositories of the coatcheck cache driver.
 *
 * @internal
 */
final class RepositoryFactory
{
    /** @param bool $isGlobal whether the stores are meant for all tenants */
    private function __construct(private readonly bool $isGlobal)
    {
    }

    public static function addDriver(mixed $cache, bool $isGlobal = false): void
    {
        /** @psalm-suppress TypeDoesNotContainType Mockery is not installed */
        if (!$cache instanceof CacheManager || $cache instanceof LegacyMockInterface) {
            return; // a test double from Cache::swap() or Cache::shouldReceive()
        }
        (new self($isGlobal))->extendManager($cache);
    }

    /**
     * @param array<string, mixed> $settings the store's entry in config/cache.php
     *
     * @throws InvalidArgumentException if the DSN, a client option or COATCHECK_TENANTS is invalid
     */
    public function createRepository(Application $app, array $settings): CoatcheckRepository
    {
        $config = $app->make('config');
        $tenancy = $app->make(Tenancy::class);
        $isSeparate = $this->isGlobal ? false : Tenancy::separates($config, 'cache');
        // Only a warning, because the switch may be to a report's database, on a rare page.
        $problem = $isSeparate === null && !$tenancy->hasTenants() ? SwitchDetector::explainSwitch($tenancy, ofSessions: false) : null;
        if ($problem !== null && ($app->make(RequestTracker::class)->isHandlingRequest() || !$app->runningInConsole())) {
            $app->make('log')->warning($problem);
        }
        $client = $app->make(ClientRegistry::class)->get($settings['dsn'] ?? null);
        $storeSettings = new StoreSettings($settings, $app, $tenancy->boot);
        $locator = new BucketLocator($client, $storeSettings, $app->make(KeyspaceClaims::class), $tenancy, new Config($config->all()), $isSeparate);
        $allowedClasses = $config->get('cache.serializable_classes') ?? true;
        $store = new CoatcheckStore($client, allowedClasses: $allowedClasses, evictable: $storeSettings->isEvictable(), locator: $locator);
        /** @psalm-suppress TooManyArguments Laravel 8 ignores the settings, which later versions take */
        $repository = new CoatcheckRepository($store, $settings);
        if (($settings['events'] ?? true) && $app->bound(Dispatcher::class)) {
            $repository->setEventDispatcher($app->make(Dispatcher::class));
        }
        return $repository;
    }

    private function extendManager(CacheManager $cache): void
    {
        $factory = $this;
        // Laravel rebinds the closure to its manager, so it must not be static, nor use $this.
        $cache->extend('coatcheck', fn (Application $app, array $settings) => $factory->createRepository($app, $settings));
    }
}
