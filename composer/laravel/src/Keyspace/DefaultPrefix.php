<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Keyspace;

use Illuminate\Contracts\Config\Repository as Config;

/**
 * Derives the session namespace from the settings that select the Redis driver's keys, so that the
 * same applications share sessions and the same ones stay apart.
 *
 * @internal
 */
final class DefaultPrefix
{
    /** Returns the namespace that the application has named, or else the derived one. */
    public static function select(Config $config): string
    {
        $named = $config->all()['coatcheck']['session']['prefix'] ?? null;
        return blank($named) ? self::derive($config) : (string) $named;
    }

    /** Returns "laravel:", the keyspace's prefix, the store's prefix, and "@DATABASE" unless it is 0. */
    private static function derive(Config $config): string
    {
        ['session' => $session, 'cache' => $cache] = $config->all() + ['session' => [], 'cache' => []];
        $store = ($session['store'] ?? null) ?: 'redis';
        $storePrefix = ($session['prefix'] ?? null) ?: $cache['stores'][$store]['prefix'] ?? $cache['prefix'] ?? '';
        $keyspace = RedisKeyspace::fromConnection($config, $session['connection'] ?? null);
        return 'laravel:' . $keyspace->qualifyPrefix((string) $storePrefix);
    }
}
