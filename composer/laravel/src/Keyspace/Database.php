<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Keyspace;

use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Contracts\Foundation\Application;
use Illuminate\Support\ConfigurationUrlParser;
use Illuminate\Support\Str;

/**
 * The tables that a database connection selects.
 *
 * @internal
 */
final class Database
{
    /** @param string $scope the table prefix and the schemas */
    private function __construct(public readonly string $name, public readonly string $scope, public readonly string $server)
    {
    }

    /** @param string|null $connection null for the default. It need not exist */
    public static function fromConnection(Config $config, ?string $connection = null): self
    {
        $databases = $config->all()['database'] ?? [];
        $connection ??= $databases['default'] ?? null;
        $settings = $databases['connections'][Str::before((string) $connection, '::')] ?? [];
        $settings = (new ConfigurationUrlParser())->parseConfiguration($settings);
        $primary = ($settings['write'] ?? []) + $settings;
        $scope = [...(array) ($primary['prefix'] ?? []), ...(array) ($primary['search_path'] ?? $primary['schema'] ?? [])];
        return new self(
            (string) ($primary['database'] ?? ''),
            implode(',', array_filter($scope)),
            implode(':', array_filter([...(array) ($primary['host'] ?? []), $primary['port'] ?? null])),
        );
    }

    /** Turns a path into a name that stays the same when each release is deployed to a new directory. */
    public static function makeRelative(Application $app, string $path): string
    {
        foreach (['storage' => $app->storagePath(), '.' => $app->basePath()] as $name => $directory) {
            if (str_starts_with($path, "$directory/")) {
                return $name . substr($path, strlen($directory));
            }
        }
        return $path;
    }
}
