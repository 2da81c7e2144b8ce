<?php

declare(strict_types=1);

return ['default' => 'coatcheck', 'prefix' => env('CACHE_PREFIX', 'shop'), 'stores' => ['redis' => ['driver' => 'redis']]];
