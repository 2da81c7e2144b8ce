<?php

/**
 * Serves the path in ROUTE with AccountKernel.
 */

declare(strict_types=1);

use Coatcheck\Symfony\Tests\Session\Fixtures\AccountKernel;
use Symfony\Component\HttpFoundation\Request;

require __DIR__ . '/../../autoload.php';

ini_set('error_log', getenv('DIRECTORY') . '/log');
$kernel = new AccountKernel(getenv('DIRECTORY'), json_decode(getenv('CONFIG'), true));
$request = Request::create(getenv('ROUTE'), parameters: $_GET, cookies: $_COOKIE);
$response = $kernel->handle($request);
$response->send();
$kernel->terminate($request, $response);
