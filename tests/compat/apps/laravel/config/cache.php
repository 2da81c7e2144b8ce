<?php

declare(strict_types=1);

return ['default' => 'coatcheck', 'prefix' => 'shop', 'stores' => ['redis' => ['driver' => 'redis']]];
