<?php

/**
 * Loads the classes of this package and of coatcheck/client on demand. The client can be in the
 * site's own Composer autoloader, in a vendor directory here, or in a copy here or in the parent
 * directory (a checkout).
 *
 * @return bool true when both packages were found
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
        require_once __DIR__ . '/vendor/autoload.php';
    }
    foreach ([__DIR__ . '/client', dirname(__DIR__) . '/client'] as $client) {
        if (!class_exists(Coatcheck\Client\Client::class) && is_file("$client/src/Client.php")) {
            $load('Coatcheck\\Client\\', "$client/src/");
            $load('Coatcheck\\', "$client/polyfill/");
            require_once "$client/claim-ticket.php";
        }
    }
    return class_exists(Coatcheck\Client\Client::class);
})();
