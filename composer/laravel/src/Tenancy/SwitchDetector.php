<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tenancy;

use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\Keyspace\Database;
use Illuminate\Cache\RedisStore;
use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Contracts\Foundation\Application;
use Illuminate\Support\Arr;

/**
 * Notices the switches that separate tenants on Laravel's own drivers. A provider or a report can look the same,
 * so a switch never identifies a tenant. It is a reason to refuse, and release 0.2 has named tenants after it.
 *
 * @internal
 */
final class SwitchDetector
{
    private const CONNECTION_ATTRIBUTE = 'Illuminate\Database\Eloquent\Attributes\Connection';

    public static function explainSwitch(Tenancy $tenancy, bool $ofSessions): ?string
    {
        $switches = self::findSwitches($tenancy, $ofSessions);
        $session = $tenancy->findConfig()->all()['session'] ?? [];
        $before = $tenancy->boot->all()['session'] ?? [];
        foreach ($ofSessions && $session !== $before ? ['files', 'table', 'connection'] : [] as $key) {
            if (($session[$key] ?? null) !== ($before[$key] ?? null)) {
                $switches[] = "session.$key";
            }
        }
        return $switches === [] ? null : 'coatcheck: the application has switched to another database, session store or key prefix ('
            . implode(', ', $switches) . '), but names no tenant. If it has tenants, bind coatcheck.tenant to the current one, and set '
            . 'COATCHECK_TENANTS=separate. If this is no tenant, make the change in config/, or set COATCHECK_TENANTS=shared';
    }

    /** @return list<string> the databases and key prefixes that differ from those at boot */
    public static function findSwitches(Tenancy $tenancy, bool $ofSessions): array
    {
        $app = $tenancy->findApplication();
        $config = $app->make('config');
        $switches = $app->resolved('redis') ? self::findRedisPrefixes($app, $config) : [];
        if (($config->all()['database'] ?? null) !== ($tenancy->boot->all()['database'] ?? null)) {
            $connections = [null, ...array_map(self::findUsersConnection(...), array_values($config->get('auth.providers') ?? []))];
            $databases = array_map(static fn (?string $name) => self::nameDatabase($app, $config, $tenancy->boot, $name), $connections);
            $switches = [...array_filter($databases), ...$switches];
        }
        return [...array_unique($switches), ...($ofSessions && $app->resolved('cache') ? self::findStorePrefix($app, $config, $tenancy->boot) : [])];
    }

    /**
     * @return list<string> the prefixes that were set on the connected Redis clients of the sessions and the cache
     *
     * @psalm-suppress UndefinedClass, NoInterfaceProperties, UndefinedInterfaceMethod Predis is optional, and its options are magic
     */
    private static function findRedisPrefixes(Application $app, Config $config): array
    {
        $stores = $config->get('cache.stores', []);
        $names = ['default', $config->get('session.connection'), ...array_column($stores, 'connection'), ...array_column($stores, 'lock_connection')];
        $prefixes = [];
        foreach (Arr::only((array) $app->make('redis')->connections(), array_filter($names, is_string(...))) as $name => $connection) {
            $client = $connection->client();
            $prefix = (string) match (true) {
                $client instanceof \Redis, $client instanceof \RedisCluster => $client->getOption(\Redis::OPT_PREFIX),
                $client instanceof \Predis\ClientInterface => $client->getOptions()->prefix?->getPrefix(),
                default => '',
            };
            $sections = ['options', $name, "$name.options", 'clusters.options', "clusters.$name.options"];
            if (!in_array($prefix, ['', ...array_map(static fn ($section) => $config->get("database.redis.$section.prefix"), $sections)], true)) {
                $prefixes[] = $prefix;
            }
        }
        sort($prefixes); // the order of connecting varies
        return $prefixes;
    }

    /** @return list<string> any prefix that was set on the cache store, which Laravel's Redis sessions would copy */
    private static function findStorePrefix(Application $app, Config $config, Config $boot): array
    {
        ['session' => $session, 'cache' => $cache] = $config->all() + ['session' => [], 'cache' => []];
        $name = ($session['store'] ?? null) ?: $cache['default'] ?? '';
        // store() would create a store that the application may never use.
        $store = (fn () => $this->stores[$name] ?? null)->call($app->make('cache'))?->getStore();
        if (!empty($session['prefix']) || !($store instanceof CoatcheckStore || $store instanceof RedisStore)) {
            return [];
        }
        // A configured prefix must not count, because only some requests have created the store by now.
        $list = static fn (array $cache) => [$cache['prefix'] ?? '', $cache['stores'][$name]['prefix'] ?? '', $cache['stores']['redis']['prefix'] ?? ''];
        $trim = static fn (mixed $prefix) => rtrim((string) $prefix, ':'); // until version 11, Laravel appends a colon
        return array_diff([$trim($store->getPrefix())], array_map($trim, [...$list($cache), ...$list($boot->all()['cache'] ?? [])]));
    }

    /** @return string empty if the connection has the same tables as at boot */
    private static function nameDatabase(Application $app, Config $config, Config $boot, ?string $connection): string
    {
        $before = Database::fromConnection($boot, $connection);
        $now = Database::fromConnection($config, $connection);
        $hasSameName = $now->name === $before->name && $now->scope === $before->scope;
        // Another server is a replica if it was configured from the start, with the same database.
        $isReplica = $now->server === Database::fromConnection($boot, $connection ?? $config->get('database.default'))->server;
        if ($hasSameName && ($now->server === $before->server || $isReplica)) {
            return '';
        }
        $name = implode(',', array_filter([Database::makeRelative($app, $now->name), $now->scope]));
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
}
