<?php

declare(strict_types=1);

return [
    'default' => env('CACHE_DRIVER'),
    'stores' => ['file' => ['driver' => 'file', 'path' => storage_path('cache')]],
];
