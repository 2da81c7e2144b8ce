<?php

declare(strict_types=1);

return [
    'driver' => getenv('SESSION_DRIVER') ?: 'coatcheck',
    'files' => storage_path('sessions'),
    'table' => 'sessions',
    'lifetime' => 120,
    'expire_on_close' => false,
    'encrypt' => (bool) getenv('SESSION_ENCRYPT'),
    'lottery' => [2, 100],
    'cookie' => 'shop_session',
    'path' => '/',
    'domain' => null,
    'secure' => false,
    'http_only' => true,
    'same_site' => 'lax',
];
