<?php

declare(strict_types=1);

return [
    'dsn' => getenv('COATCHECK_SOCKET'),
    'session' => [
        'prefix' => getenv('COATCHECK_SESSION_PREFIX') ?: null,
        'locking' => getenv('SHOP_LOCKING') ?: null,
        'merge_keys' => ['cart.*'],
    ],
];
