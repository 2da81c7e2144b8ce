<?php

/** Autoloads the copy of the packages beside this file. Like a class map, it probes no files. */

declare(strict_types=1);

spl_autoload_register(static function (string $class): void {
    if (!str_starts_with($class, 'Coatcheck\\')) {
        return;
    }
    $path = strtr($class, [
        'Coatcheck\\Laravel\\' => 'laravel/src/',
        'Coatcheck\\Session\\' => 'session-handler/src/',
        'Coatcheck\\Client\\' => 'client/src/',
        'Coatcheck\\' => 'client/polyfill/',
        '\\' => '/',
    ]);
    require __DIR__ . "/composer/$path.php";
}, prepend: true);
