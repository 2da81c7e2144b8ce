<?php

/**
 * Registers autoloaders for this package and coatcheck/client. The client is looked up in the
 * site's Composer autoloader, ./vendor, ./client and ../client, in that order.
 *
 * @return bool whether the client was found
 */

declare(strict_types=1);

return (static function (): bool {
    $load = static function (string $prefix, string $directory): void {
        spl_autoload_register(static function (string $class) use ($prefix, $directory): void {
            $path = $directory . strtr(substr($class, strlen($prefix)), '\\', '/') . '.php';
            if (str_starts_with($class, $prefix) && is_file($path)) {
                require $path;
            }
        });
    };
    if (!class_exists(Coatcheck\WordPress\ObjectCache::class)) {
        $load('Coatcheck\\WordPress\\', __DIR__ . '/src/');
    }
    if (!class_exists(Coatcheck\Client\Client::class) && is_file(__DIR__ . '/vendor/autoload.php')) {
        /** @psalm-suppress MissingFile it exists only after `composer install` */
        require_once __DIR__ . '/vendor/autoload.php';
    }
    foreach ([__DIR__ . '/client', dirname(__DIR__) . '/client'] as $client) {
        if (!class_exists(Coatcheck\Client\Client::class) && is_file("$client/src/Client.php")) {
            $load('Coatcheck\\Client\\', "$client/src/");
            $load('Coatcheck\\', "$client/lock/");
            $load('Coatcheck\\', "$client/polyfill/");
        }
    }
    return class_exists(Coatcheck\Client\Client::class);
})();
