<?php

declare(strict_types=1);

return [
    'driver' => env('BENCH_CLIENT') === 'coatcheck' ? 'coatcheck' : 'redis',
    'encrypt' => (bool) env('BENCH_ENCRYPT'),
    'cookie' => 'PHPSESSID',
    'lifetime' => 120,
    'expire_on_close' => false,
    'lottery' => [2, 100],
    'path' => '/',
    'domain' => null,
    'secure' => false,
    'same_site' => 'lax',
];
