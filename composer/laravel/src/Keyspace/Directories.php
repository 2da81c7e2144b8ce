<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Keyspace;

use Illuminate\Contracts\Foundation\Application;

/**
 * Turns paths into names that stay the same when each release is deployed to a new directory.
 *
 * @internal
 */
final class Directories
{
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
