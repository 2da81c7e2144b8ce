<?php

declare(strict_types=1);

use App\DifferentialKernel;
use App\ProfilerKernel;
use App\ShopKernel;
use Symfony\Component\HttpFoundation\Request;

require dirname(__DIR__) . '/autoload.php';
require dirname(__DIR__) . '/ShopKernel.php';
require dirname(__DIR__) . '/DifferentialKernel.php';
require dirname(__DIR__) . '/ProfilerKernel.php';

$kernel = match (true) {
    (bool) getenv('DIFFERENTIAL_BACKEND') => new DifferentialKernel('prod', false),
    (bool) getenv('SHOP_PROFILER') => new ProfilerKernel('dev', true),
    default => new ShopKernel('prod', false),
};
$request = Request::createFromGlobals();
$response = $kernel->handle($request);
if ($request->getPathInfo() === '/legacy') {
    $response = $kernel->count($request); // a legacy bridge serves what the kernel has no route for
}
$response->send();
$kernel->terminate($request, $response);
