<?php

declare(strict_types=1);

if (env('BENCH_CLIENT') === 'coatcheck') {
    return [];
}
if (env('BENCH_CLIENT') === 'tuned') {
    return ['redis' => ['client' => 'phpredis', 'default' => ['host' => env('BENCH_ADDRESS'), 'port' => 0, 'persistent' => true]]];
}

// As in a new project, the cache has a database of its own, and so a second connection.
$server = ['url' => 'tcp://' . env('BENCH_ADDRESS')];
return [
    'redis' => [
        'client' => env('BENCH_CLIENT'),
        'options' => ['prefix' => 'bench_database_'],
        'default' => $server + ['database' => '0'],
        'cache' => $server + ['database' => '1'],
    ],
];
