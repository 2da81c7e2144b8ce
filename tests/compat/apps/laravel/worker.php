<?php

/**
 * Serves many requests from one process. It repeats the calls of Laravel Octane's Worker and
 * ApplicationGateway, and of the default listeners for the services that this application has. The
 * events and their order were recorded from Octane 2.3 on FrankenPHP, RoadRunner and Swoole.
 */

declare(strict_types=1);

use Illuminate\Container\Container;
use Illuminate\Contracts\Http\Kernel;
use Illuminate\Foundation\Application;
use Illuminate\Http\Request;
use Illuminate\Support\Facades\Facade;
use Outcomes\WorkerConnection;

$_ENV['APP_RUNNING_IN_CONSOLE'] = false;
$app = require __DIR__ . '/bootstrap.php';
require dirname(__DIR__, 2) . '/apps/shared/WorkerConnection.php';

// CurrentApplication::set()
$activate = static function (Application $app): void {
    $app->instance('app', $app);
    $app->instance(Container::class, $app);
    Container::setInstance($app);
    Facade::clearResolvedInstances();
    Facade::setFacadeApplication($app);
};
$dispatch = static function (Application $sandbox, string $event, array $properties): void {
    $sandbox->make('events')->dispatch("Laravel\\Octane\\Events\\$event", [(object) $properties]);
};

// ApplicationFactory::createApplication(). Warmed services are shared by all requests.
$app->instance('request', Request::create('/'));
$app->make(Kernel::class)->bootstrap();
$app->loadDeferredProviders();
$warmed = ['auth', 'cache', 'cache.store', 'config', 'cookie', 'encrypter', 'files', 'log', 'router', 'routes',
    'session', 'session.store', 'url'];
foreach (array_filter($warmed, $app->bound(...)) as $service) {
    $app->make($service);
}

$connection = new WorkerConnection();
while (($received = $connection->receive()) !== null) {
    $request = Request::createFromBase($received);
    $sandbox = clone $app;
    $activate($sandbox);
    $context = ['app' => $app, 'sandbox' => $sandbox, 'request' => $request];

    // The listeners of RequestReceived.
    $sandbox->instance('config', clone $sandbox['config']);
    $sandbox->make(Kernel::class)->setApplication($sandbox);
    if (method_exists($sandbox->make('cache'), 'setApplication')) {
        $sandbox->make('cache')->setApplication($sandbox);
    }
    $sandbox->make('router')->setContainer($sandbox);
    $sandbox->make('cookie')->flushQueuedCookies();
    $sandbox->make('session')->driver()->flush();
    $sandbox->make('session')->driver()->regenerate();
    if ($sandbox->resolved('auth')) {
        $sandbox->make('auth')->setApplication($sandbox);
        $sandbox->make('auth')->forgetGuards();
    }
    $app->instance('request', $request);
    $sandbox->instance('request', $request);
    $dispatch($sandbox, 'RequestReceived', $context);

    $response = $sandbox->make(Kernel::class)->handle($request);
    $dispatch($sandbox, 'RequestHandled', $context + ['response' => $response]);
    $connection->respond($response);

    $sandbox->make(Kernel::class)->terminate($request, $response);
    $dispatch($sandbox, 'RequestTerminated', $context + ['response' => $response]);
    $app->forgetScopedInstances(); // Octane's own listeners are on an interface, so they run last
    $sandbox->flush();
    $activate($app);

    // Not one of Octane's calls. Without it, Laravel's file driver throws on a session that another
    // worker has deleted, and could not serve as a control.
    clearstatcache();
}
