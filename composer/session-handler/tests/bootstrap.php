<?php

declare(strict_types=1);

require __DIR__ . '/../../../tests/packages/bootstrap.php';

Coatcheck\Tests\Packages\TestEnvironment::setUp();
