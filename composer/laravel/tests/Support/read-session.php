<?php

/**
 * Reads the session $argv[1] in a request with the default configuration, and prints the outcome.
 * $argv[2] holds overrides of coatcheck.session as JSON.
 */

declare(strict_types=1);

use Coatcheck\Laravel\CoatcheckServiceProvider;
use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Illuminate\Config\Repository as Config;
use Illuminate\Foundation\Application;
use Illuminate\Http\Request;
use Illuminate\Routing\Events\RouteMatched;
use Illuminate\Routing\Route;
use Psr\Log\NullLogger;

require dirname(__DIR__) . '/autoload.php';

$app = new Application(__DIR__);
$app->instance('config', new Config());
$app->instance('log', new NullLogger());
$app->register(CoatcheckServiceProvider::class);
foreach (json_decode($argv[2], true) as $name => $value) {
    $app->make('config')->set("coatcheck.session.$name", $value);
}
$app->make('events')->dispatch(new RouteMatched(new Route('GET', '/', []), Request::create('/')));
try {
    $app->make(CoatcheckSessionHandler::class)->read($argv[1]);
    echo 'continued';
} catch (Coatcheck\BusyException $e) {
    echo 'busy';
}
