<?php

/** Registers the Composer handler from the copy of the packages beside this file. */

declare(strict_types=1);

require __DIR__ . '/autoload.php';
require __DIR__ . '/composer/session-handler/src/functions.php';

Coatcheck\Session\register();
