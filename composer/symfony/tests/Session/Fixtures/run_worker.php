<?php

/**
 * Serves ?requests random requests with one Worker. Any output before the end is a failure.
 */

declare(strict_types=1);

use Coatcheck\Client\Client;
use Coatcheck\Symfony\Tests\Session\Fixtures\Worker;

require __DIR__ . '/../../autoload.php';

ob_start();
mt_srand((int) $_GET['seed']);
$worker = new Worker(Client::connect(), $_GET['locking']);
for ($served = 0; $served < $_GET['requests']; $served++) {
    $worker->serveRequest();
    header_remove();
}
echo "served $served";
