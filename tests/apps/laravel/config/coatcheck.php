<?php

declare(strict_types=1);

return [
    'dsn' => getenv('COATCHECK_SOCKET'),
    'session' => ['locking' => getenv('SHOP_LOCKING') ?: true, 'merge_keys' => ['cart.*']],
];
