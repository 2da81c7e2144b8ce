<?php

declare(strict_types=1);

return [
    'default' => env('BENCH_CLIENT') === 'coatcheck' ? 'coatcheck' : 'redis',
    'prefix' => 'bench',
    'stores' => ['redis' => ['driver' => 'redis', 'connection' => env('BENCH_CLIENT') === 'tuned' ? 'default' : 'cache']],
];
