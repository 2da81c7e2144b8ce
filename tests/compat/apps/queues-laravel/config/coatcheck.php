<?php

declare(strict_types=1);

return ['dsn' => storage_path('coatcheck.sock'), 'prefix' => 'shop'];
