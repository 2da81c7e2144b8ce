<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Keyspace;

use Coatcheck\InvalidArgumentException;
use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Support\ConfigurationUrlParser;

/**
 * The key prefix and database of a Redis connection. Buckets and session namespaces are named after
 * them, so that applications that they kept apart on Redis stay apart. COATCHECK_PREFIX comes first,
 * and separates applications without renaming what they keep in Redis, such as queues.
 *
 * The server is left out, because the hosts of one application may know it by different addresses.
 *
 * @internal
 */
final class RedisKeyspace
{
    public function __construct(private readonly string $prefix = '', private readonly int $database = 0)
    {
    }

    /** @throws InvalidArgumentException if nothing but APP_NAME, which many leave at its default, would separate applications */
    public static function assertPrefixIsSet(Config $config): void
    {
        if (!isset($config->all()['coatcheck']['prefix'])) {
            throw new InvalidArgumentException('coatcheck: COATCHECK_PREFIX is not set. Give each application that shares the daemon '
                . 'its own value in .env, and run php artisan config:clear. To keep the sessions and the cache of a site that has '
                . 'run without one, set COATCHECK_PREFIX=empty');
        }
    }

    /** @param string|null $name a connection or cluster in database.redis, which need not exist */
    public static function fromConnection(Config $config, ?string $name): self
    {
        $redis = $config->all()['database']['redis'] ?? [];
        $name = $name ?: 'default';
        $options = $redis['options'] ?? [];
        if (isset($redis[$name])) {
            $connection = self::parse($redis[$name]);
            $options = ($connection['options'] ?? []) + $options;
        } else {
            $connection = [];
            $options = ($redis['clusters'][$name]['options'] ?? []) + ($redis['clusters']['options'] ?? []) + $options;
        }
        // Which of the two takes precedence depends on the client and on Laravel's version.
        [$general, $own] = [(string) ($options['prefix'] ?? ''), (string) ($connection['prefix'] ?? '')];
        $prefix = $general === '' || $own === '' || $general === $own ? ($own === '' ? $general : $own) : "$general:$own";
        $database = ($redis['client'] ?? null) === 'predis'
            ? $connection['database'] ?? $options['parameters']['database'] ?? 0
            : $options['database'] ?? $connection['database'] ?? 0;
        $application = $config->all()['coatcheck']['prefix'] ?? null;
        $applicationPrefix = blank($application) ? '' : "$application:";
        return new self($applicationPrefix . $prefix, (int) $database);
    }

    /** Returns the session namespace that the application has named, or else one after the keys of Laravel's Redis driver. */
    public static function nameSessions(Config $config): string
    {
        ['session' => $session, 'cache' => $cache, 'coatcheck' => $own] = $config->all() + ['session' => [], 'cache' => [], 'coatcheck' => []];
        if (isset($own['session']['prefix']) && !blank($own['session']['prefix'])) {
            return (string) $own['session']['prefix'];
        }
        $prefix = ($session['prefix'] ?? null) ?: $cache['stores'][($session['store'] ?? null) ?: 'redis']['prefix'] ?? $cache['prefix'] ?? '';
        return 'laravel:' . self::fromConnection($config, $session['connection'] ?? null)->qualifyPrefix((string) $prefix);
    }

    /** Returns the name of the first connection to the same server, which unlike its address is the same on every host. */
    public static function nameServer(Config $config, ?string $name): string
    {
        $redis = $config->all()['database']['redis'] ?? [];
        $connections = array_diff_key($redis, ['client' => 0, 'options' => 0, 'clusters' => 0])
            + array_filter(array_map(static fn ($nodes) => $nodes[0] ?? null, $redis['clusters'] ?? []));
        $locate = static fn (array $connection) => [$connection['host'] ?? $connection['path'] ?? null, (int) ($connection['port'] ?? 6379)];
        $servers = array_map($locate, array_map(self::parse(...), array_filter($connections, is_array(...))));
        $name = $name ?: 'default';
        return isset($servers[$name]) ? (string) array_search($servers[$name], $servers, true) : 'default';
    }

    /** Returns the keyspace's prefix, the store's prefix, and "@DATABASE" unless it is 0. */
    public function qualifyPrefix(string $storePrefix): string
    {
        return $this->prefix . $storePrefix . ($this->database === 0 ? '' : "@$this->database");
    }

    /** @return array<string, mixed> */
    private static function parse(mixed $connection): array
    {
        return \is_array($connection) && empty($connection['url']) ? $connection : (new ConfigurationUrlParser())->parseConfiguration($connection);
    }
}
