<?php

declare(strict_types=1);

return [
    'default' => 'sqlite',
    'connections' => ['sqlite' => ['driver' => 'sqlite', 'database' => storage_path('database.sqlite')]],
    'migrations' => 'migrations',
    'redis' => ['client' => 'phpredis', 'default' => ['host' => storage_path('redis.sock'), 'port' => 0]],
];
