<?php

declare(strict_types=1);

return [
    'redis' => [
        'client' => 'phpredis',
        'options' => ['prefix' => 'shop_database_'],
        'default' => ['host' => getenv('REDIS_SOCKET'), 'port' => 0],
    ],
];
