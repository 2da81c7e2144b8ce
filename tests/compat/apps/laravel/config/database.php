<?php

declare(strict_types=1);

parse_str((string) getenv('DATABASE_CONNECTION'), $connection);

return [
    'default' => 'shop',
    'connections' => ['shop' => $connection],
    'redis' => [
        'client' => 'phpredis',
        'options' => ['prefix' => 'shop_database_'],
        'default' => ['host' => getenv('REDIS_SOCKET'), 'port' => 0],
    ],
];
