<?php

declare(strict_types=1);

return [
    'driver' => env('SESSION_DRIVER'),
    'files' => storage_path(),
    'lifetime' => 120,
    'expire_on_close' => false,
    'lottery' => [0, 100],
    'cookie' => 'session',
    'path' => '/',
    'domain' => null,
];
