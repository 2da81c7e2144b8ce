<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Support\ConfigurationUrlParser;

/**
 * Derives the session namespace from the settings that select the Redis driver's keys, so that the
 * same applications share sessions and the same ones stay apart.
 *
 * @internal
 */
final class DefaultPrefix
{
    /** Returns "laravel:", the connection's prefix, the store's prefix, and "@DATABASE" unless it is 0. */
    public static function derive(Config $config): string
    {
        $connection = self::findConnection($config);
        $store = $config->get('session.store') ?: 'redis';
        $storePrefix = $config->get('session.prefix') ?: $config->get("cache.stores.$store.prefix") ?? $config->get('cache.prefix');
        $database = (int) ($connection['database'] ?? 0);
        return 'laravel:' . ($connection['prefix'] ?? '') . $storePrefix . ($database === 0 ? '' : "@$database");
    }

    /** @return array<string, mixed> the settings of the session's Redis connection, with its options */
    private static function findConnection(Config $config): array
    {
        $redis = $config->get('database.redis', []);
        $name = $config->get('session.connection') ?: 'default';
        $options = $redis['options'] ?? [];
        if (!isset($redis[$name])) {
            return ($redis['clusters'][$name]['options'] ?? []) + ($redis['clusters']['options'] ?? []) + $options;
        }
        $connection = (new ConfigurationUrlParser())->parseConfiguration($redis[$name]);
        $prefix = $connection['prefix'] ?? $connection['options']['prefix'] ?? $options['prefix'] ?? '';
        return ['prefix' => $prefix] + $connection;
    }
}
