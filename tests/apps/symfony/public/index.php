<?php

declare(strict_types=1);

use App\ShopKernel;
use Symfony\Component\HttpFoundation\Request;

require dirname(__DIR__) . '/autoload.php';
require dirname(__DIR__) . '/ShopKernel.php';

$kernel = new ShopKernel('prod', false);
$request = Request::createFromGlobals();
$response = $kernel->handle($request);
$response->send();
$kernel->terminate($request, $response);
