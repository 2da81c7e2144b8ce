<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\Laravel\Keyspace\Directories;
use Coatcheck\Laravel\Keyspace\RedisKeyspace;
use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Contracts\Foundation\Application;

/**
 * Derives a store's keyspaces from its entry in config/cache.php, so that the stores that were apart
 * on their old driver stay apart.
 *
 * @internal
 */
final class StoreSettings
{
    /** What tells this store from the default one, if no prefix does. */
    private readonly string $location;

    /**
     * @param array<string, mixed> $settings
     * @param Config $boot names the default store, which an application may change for one request
     */
    public function __construct(private readonly array $settings, Application $app, Config $boot)
    {
        $default = $boot->get('cache.stores')[$boot->get('cache.default') ?? ''] ?? [];
        $location = self::nameLocation($app, $settings);
        // A store that has no old driver's options is no different from the default, which it may be about to replace.
        $hadOtherDriver = array_key_exists('connection', $settings) && ($default['driver'] ?? null) === 'coatcheck';
        $isApart = !isset($settings['prefix']) && ($location !== '' || $hadOtherDriver) && $location !== self::nameLocation($app, $default);
        $this->location = $isApart ? "#$location" : '';
    }

    public function isEvictable(): bool
    {
        return (bool) ($this->settings['evictable'] ?? true);
    }

    public function findPrefix(Config $config): string
    {
        return (string) ($this->completeSettings($config)['prefix'] ?? $config->get('cache.prefix', ''));
    }

    /**
     * @param string|null $prefix replaces the store's configured prefix
     * @return array{string, string} the keyspaces of values and of locks
     */
    public function findKeyspaces(Config $config, ?string $prefix = null): array
    {
        $redis = $this->completeSettings($config);
        $prefix ??= $this->findPrefix($config);
        $qualify = fn (?string $connection) => RedisKeyspace::fromConnection($config, $connection)->qualifyPrefix($prefix) . $this->location;
        return [$qualify($redis['connection'] ?? null), $qualify($redis['lock_connection'] ?? $redis['connection'] ?? null)];
    }

    /**
     * A store that names a connection was a Redis store itself. Any other stands in for "redis".
     *
     * @return array<string, mixed>
     */
    private function completeSettings(Config $config): array
    {
        return isset($this->settings['connection']) ? $this->settings : $this->settings + ($config->get('cache.stores.redis') ?? []);
    }

    /** @param array<string, mixed> $settings */
    private static function nameLocation(Application $app, array $settings): string
    {
        return Directories::makeRelative($app, (string) ($settings['path'] ?? $settings['table'] ?? ''));
    }
}
