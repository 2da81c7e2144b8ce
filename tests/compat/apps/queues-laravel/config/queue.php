<?php

declare(strict_types=1);

return [
    'default' => env('QUEUE_CONNECTION'),
    'connections' => [
        'database' => ['driver' => 'database', 'table' => 'jobs', 'queue' => 'default'],
        'redis' => ['driver' => 'redis', 'queue' => 'default'],
    ],
];
