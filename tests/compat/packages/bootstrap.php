<?php

/**
 * Autoloads the packages and their test classes according to each composer.json, without Composer.
 */

declare(strict_types=1);

(static function (): void {
    $load = static function (string $prefix, string $directory): void {
        spl_autoload_register(static function (string $class) use ($prefix, $directory): void {
            if (!str_starts_with($class, $prefix)) {
                return;
            }
            $path = $directory . strtr(substr($class, strlen($prefix)), '\\', '/') . '.php';
            if (is_file($path)) {
                require $path;
            }
        });
    };
    foreach (glob(dirname(__DIR__, 3) . '/composer/*/composer.json') as $file) {
        $package = json_decode(file_get_contents($file), true, 64, JSON_THROW_ON_ERROR);
        foreach ([$package['autoload'] ?? [], $package['autoload-dev'] ?? []] as $autoload) {
            foreach ($autoload['psr-4'] ?? [] as $prefix => $directories) {
                foreach ((array) $directories as $directory) {
                    $load($prefix, dirname($file) . '/' . rtrim($directory, '/') . '/');
                }
            }
            foreach ($autoload['files'] ?? [] as $name) {
                require_once dirname($file) . '/' . $name;
            }
        }
    }
})();
