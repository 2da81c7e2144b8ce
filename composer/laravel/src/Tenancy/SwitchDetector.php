<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tenancy;

use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\Keyspace\Database;
use Coatcheck\Laravel\Keyspace\Directories;
use Illuminate\Cache\RedisStore;
use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Contracts\Foundation\Application;

/**
 * Notices the switches that separate tenants on Laravel's own drivers. A tenant is named after what
 * differs from the configuration at boot, so an application that switches nothing has none.
 *
 * @internal
 */
final class SwitchDetector
{
    private const CONNECTION_ATTRIBUTE = 'Illuminate\Database\Eloquent\Attributes\Connection';

    public function __construct(private readonly Config $boot)
    {
    }

    /** @return list<string> the switched databases, of the default connection and of those that have users */
    public function findDatabases(Application $app, Config $config): array
    {
        if ($config->get('database') === $this->boot->get('database')) {
            return [];
        }
        $connections = [null, ...array_map(self::findUsersConnection(...), array_values($config->get('auth.providers') ?? []))];
        return array_values(array_filter(array_map(fn (?string $name) => $this->nameDatabase($app, $config, $name), $connections)));
    }

    /**
     * Runs for every cache call of an application with separate tenants.
     *
     * @return list<string> the prefixes that were set on the connected Redis clients of the sessions and the cache
     */
    public function findRedisPrefixes(Application $app, Config $config): array
    {
        $prefixes = [];
        foreach ($app->resolved('redis') ? (array) $app->make('redis')->connections() : [] as $name => $connection) {
            $prefix = self::readPrefix($connection->client());
            if ($prefix !== '' && !self::isConfiguredPrefix($config, (string) $name, $prefix) && self::isOfDrivers($config, (string) $name)) {
                $prefixes[] = $prefix;
            }
        }
        sort($prefixes); // the order of connecting varies
        return $prefixes;
    }

    /**
     * Laravel's Redis sessions copy the cache store, with any prefix that it has been given.
     *
     * @return list<string> that prefix, if there is one
     */
    public function findStorePrefix(Application $app, Config $config): array
    {
        if (!$app->resolved('cache') || $config->get('session.prefix')) {
            return [];
        }
        // store() would create a store that the application may never use.
        $stores = (fn () => $this->stores ?? [])->call($app->make('cache'));
        $name = $config->get('session.store') ?: $config->get('cache.default');
        $store = ($stores[$name] ?? null)?->getStore();
        if (!$store instanceof CoatcheckStore && !$store instanceof RedisStore) {
            return [];
        }
        // A configured prefix must not count, because only some requests have created the store by now.
        $keys = ["cache.stores.$name.prefix", 'cache.stores.redis.prefix', 'cache.prefix'];
        $configured = [...array_map($this->boot->get(...), $keys), ...array_map($config->get(...), $keys)];
        $trim = static fn (mixed $prefix) => rtrim((string) $prefix, ':'); // until version 11, Laravel appends a colon
        return array_values(array_diff([$trim($store->getPrefix())], array_map($trim, $configured)));
    }

    /** @return string empty if the connection has the same tables as at boot */
    private function nameDatabase(Application $app, Config $config, ?string $connection): string
    {
        $before = Database::fromConnection($this->boot, $connection);
        $now = Database::fromConnection($config, $connection);
        $hasSameName = $now->name === $before->name && $now->scope === $before->scope;
        // Another server is a replica if it was configured from the start, with the same database.
        $isReplica = $now->server === Database::fromConnection($this->boot, $connection ?? $config->get('database.default'))->server;
        if ($hasSameName && ($now->server === $before->server || $isReplica)) {
            return '';
        }
        $name = implode(',', array_filter([Directories::makeRelative($app, $now->name), $now->scope]));
        return $now->server === $before->server ? $name : "$name@$now->server";
    }

    /** @param array<string, mixed> $provider an entry of auth.providers */
    private static function findUsersConnection(array $provider): ?string
    {
        $model = $provider['model'] ?? null;
        if (!is_string($model) || !method_exists($model, 'getConnectionName')) {
            return $provider['connection'] ?? null;
        }
        // The constructor would boot the model, which may use the cache itself.
        $class = new \ReflectionClass($model);
        $attribute = $class->getAttributes(self::CONNECTION_ATTRIBUTE)[0] ?? null;
        $name = $class->newInstanceWithoutConstructor()->getConnectionName() ?? current($attribute?->getArguments() ?? [null]);
        return $name instanceof \UnitEnum ? (string) ($name->value ?? $name->name) : $name;
    }

    /** @psalm-suppress UndefinedClass, NoInterfaceProperties, UndefinedInterfaceMethod Predis is optional, and its options are magic */
    private static function readPrefix(mixed $client): string
    {
        return match (true) {
            $client instanceof \Redis, $client instanceof \RedisCluster => (string) $client->getOption(\Redis::OPT_PREFIX),
            $client instanceof \Predis\ClientInterface => (string) $client->getOptions()->prefix?->getPrefix(),
            default => '',
        };
    }

    private static function isConfiguredPrefix(Config $config, string $name, string $prefix): bool
    {
        foreach (['options', $name, "$name.options", 'clusters.options', "clusters.$name.options"] as $section) {
            if ($config->get("database.redis.$section.prefix") === $prefix) {
                return true;
            }
        }
        return false;
    }

    private static function isOfDrivers(Config $config, string $name): bool
    {
        $stores = $config->get('cache.stores', []);
        $names = ['default', $config->get('session.connection'), ...array_column($stores, 'connection'), ...array_column($stores, 'lock_connection')];
        return in_array($name, $names, true);
    }
}
