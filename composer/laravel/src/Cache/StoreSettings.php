<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\Laravel\Keyspace\Database;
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

    /** What tells its values from those of a store that differed only in its Redis server. */
    private readonly string $server;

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
        $this->server = $this->isEvictable() ? $this->nameServer($boot) : '';
    }

    public function isEvictable(): bool
    {
        return (bool) ($this->settings['evictable'] ?? true);
    }

    public function findPrefix(Config $config): string
    {
        return (string) (self::complete($this->settings, $config)['prefix'] ?? $config->get('cache.prefix', ''));
    }

    /**
     * @param string|null $prefix replaces the store's configured prefix
     * @return array{string, string} the keyspaces of values and of locks
     */
    public function findKeyspaces(Config $config, ?string $prefix = null): array
    {
        $redis = self::complete($this->settings, $config);
        $prefix ??= $this->findPrefix($config);
        $qualify = fn (?string $connection) => RedisKeyspace::fromConnection($config, $connection)->qualifyPrefix($prefix) . $this->location;
        return [$qualify($redis['connection'] ?? null) . $this->server, $qualify($redis['lock_connection'] ?? $redis['connection'] ?? null)];
    }

    /** Of the stores that would share their values, one that holds state keeps the name, or else those of the usual server do. */
    private function nameServer(Config $boot): string
    {
        $stores = array_filter($boot->all()['cache']['stores'] ?? [], static fn ($store) => ($store['driver'] ?? null) === 'coatcheck');
        if (array_column([$this->settings, ...$stores], 'connection') === []) {
            return '';
        }
        $findServer = static fn (array $store) => RedisKeyspace::nameServer($boot, self::complete($store, $boot)['connection'] ?? null);
        $findKeyspace = static fn (array $store) => [$store['dsn'] ?? null, RedisKeyspace::fromConnection($boot, self::complete($store, $boot)['connection'] ?? null)
            ->qualifyPrefix((string) (self::complete($store, $boot)['prefix'] ?? $boot->get('cache.prefix')))];
        $rivals = collect($stores)->push($this->settings)->filter(fn (array $store) => $findKeyspace($store) === $findKeyspace($this->settings));
        $keeper = $rivals->first(static fn (array $store) => !($store['evictable'] ?? true))
            ?? $rivals->first(static fn (array $store) => $findServer($store) === $findServer([]), $rivals->first());
        return $findServer($keeper) === $findServer($this->settings) ? '' : '#server:' . $findServer($this->settings);
    }

    /**
     * A store that names a connection was a Redis store itself. Any other stands in for "redis".
     *
     * @param array<string, mixed> $settings
     * @return array<string, mixed>
     */
    private static function complete(array $settings, Config $config): array
    {
        return isset($settings['connection']) ? $settings : $settings + ($config->all()['cache']['stores']['redis'] ?? []);
    }

    /** @param array<string, mixed> $settings */
    private static function nameLocation(Application $app, array $settings): string
    {
        return Database::makeRelative($app, (string) ($settings['path'] ?? $settings['table'] ?? ''));
    }
}
