<?php

declare(strict_types=1);

namespace Coatcheck\Laravel;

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

    /** @param string|null $name a connection or cluster in database.redis, which need not exist */
    public static function fromConnection(Config $config, ?string $name): self
    {
        $redis = $config->get('database.redis', []);
        $name = $name ?: 'default';
        $options = $redis['options'] ?? [];
        if (isset($redis[$name])) {
            $connection = (new ConfigurationUrlParser())->parseConfiguration($redis[$name]);
            $options = ($connection['options'] ?? []) + $options;
        } else {
            $connection = [];
            $options = ($redis['clusters'][$name]['options'] ?? []) + ($redis['clusters']['options'] ?? []) + $options;
        }
        // Which of the two takes precedence depends on the client and on Laravel's version.
        $prefixes = array_filter([(string) ($options['prefix'] ?? ''), (string) ($connection['prefix'] ?? '')], strlen(...));
        $database = ($redis['client'] ?? null) === 'predis'
            ? $connection['database'] ?? $options['parameters']['database'] ?? 0
            : $options['database'] ?? $connection['database'] ?? 0;
        $application = $config->get('coatcheck.prefix');
        $applicationPrefix = blank($application) ? '' : "$application:";
        return new self($applicationPrefix . implode(':', array_unique($prefixes)), (int) $database);
    }

    /** Returns the keyspace's prefix, the store's prefix, and "@DATABASE" unless it is 0. */
    public function qualifyPrefix(string $storePrefix): string
    {
        return $this->prefix . $storePrefix . ($this->database === 0 ? '' : "@$this->database");
    }
}
