<?php

/** Registers the Composer handler from the copy of the packages beside this file. */

declare(strict_types=1);

spl_autoload_register(static function (string $class): void {
    $path = strtr($class, [
        'Coatcheck\\Session\\' => 'session-handler/src/',
        'Coatcheck\\Client\\' => 'client/src/',
        'Coatcheck\\' => 'client/polyfill/',
        '\\' => '/',
    ]);
    require __DIR__ . "/composer/$path.php";
});
require __DIR__ . '/composer/session-handler/src/functions.php';

Coatcheck\Session\register();
