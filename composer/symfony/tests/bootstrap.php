<?php

declare(strict_types=1);

require __DIR__ . '/autoload.php';

Coatcheck\Client\Tests\Support\TestEnvironment::setUp();
