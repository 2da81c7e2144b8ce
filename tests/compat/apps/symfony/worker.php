<?php

/**
 * Serves many requests with one kernel, as the RoadRunner and FrankenPHP runtimes do. The kernel
 * runs its services_resetter before each request but the first.
 */

declare(strict_types=1);

use App\ShopKernel;
use Outcomes\WorkerConnection;

require __DIR__ . '/autoload.php';
require __DIR__ . '/ShopKernel.php';
require dirname(__DIR__, 2) . '/apps/shared/WorkerConnection.php';

$kernel = new ShopKernel('prod', false);
$connection = new WorkerConnection();
while (($request = $connection->receive()) !== null) {
    $response = $kernel->handle($request);
    $connection->respond($response);
    $kernel->terminate($request, $response);
}
