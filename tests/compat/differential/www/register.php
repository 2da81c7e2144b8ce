<?php

// Prepended to every request of a pool that uses the Composer handler.

declare(strict_types=1);

require __DIR__ . '/../../packages/bootstrap.php';

Coatcheck\Session\register();
