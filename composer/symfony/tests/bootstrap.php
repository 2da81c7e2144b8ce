<?php

declare(strict_types=1);

require __DIR__ . '/autoload.php';

Coatcheck\Tests\Packages\TestEnvironment::setUp();
