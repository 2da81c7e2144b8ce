<?php

/**
 * Ends the sessions of the user in $argv[1] outside a request, as a console command or a message
 * handler does, and prints their number.
 */

declare(strict_types=1);

use App\ShopKernel;

require __DIR__ . '/autoload.php';
require __DIR__ . '/ShopKernel.php';

$kernel = new ShopKernel('prod', false);
$kernel->boot();
echo $kernel->getContainer()->get('app.sessions')->userSessions($argv[1])->endAll();
