<?php

/**
 * Serves many requests with one kernel in FrankenPHP's worker mode. As with Symfony's runtime, the
 * kernel terminates after FrankenPHP has ended the request.
 */

declare(strict_types=1);

use App\ShopKernel;
use Symfony\Component\HttpFoundation\Request;

require dirname(__DIR__) . '/autoload.php';
require dirname(__DIR__) . '/ShopKernel.php';

$kernel = new ShopKernel('prod', false);
$handle = static function () use ($kernel, &$request, &$response): void {
    $request = Request::createFromGlobals();
    $response = $kernel->handle($request);
    $response->send();
};
while (frankenphp_handle_request($handle)) {
    $kernel->terminate($request, $response);
}
