<?php

declare(strict_types=1);

return ['dsn' => env('BENCH_ADDRESS'), 'prefix' => 'bench'];
