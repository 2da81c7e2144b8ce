<?php

/**
 * Loads this package without Composer. It expects coatcheck/client in ../client.
 */

declare(strict_types=1);

spl_autoload_register(static function (string $class): void {
    $client = dirname(__DIR__) . '/client';
    $namespacesByDirectory = [
        __DIR__ . '/src/' => 'Coatcheck\\Session\\',
        "$client/src/" => 'Coatcheck\\Client\\',
        "$client/lock/" => 'Coatcheck\\',
        "$client/polyfill/" => 'Coatcheck\\',
    ];
    foreach ($namespacesByDirectory as $directory => $namespace) {
        $path = $directory . strtr(substr($class, strlen($namespace)), '\\', '/') . '.php';
        if (str_starts_with($class, $namespace) && is_file($path)) {
            require $path;
            return;
        }
    }
});

require_once __DIR__ . '/src/functions.php';
