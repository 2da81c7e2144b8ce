<?php

declare(strict_types=1);

use Threads\Actions;

require_once dirname(__DIR__, 3) . '/packages/bootstrap.php';
require_once dirname(__DIR__) . '/Actions.php';

echo [Actions::class, $_GET['action']]();
