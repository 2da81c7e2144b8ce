<?php

declare(strict_types=1);

use Illuminate\Contracts\Console\Kernel as ConsoleKernel;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Contracts\Http\Kernel as HttpKernel;
use Illuminate\Foundation\Application;
use Shop\Dashboard;
use Shop\Kernel;
use Shop\LaravelAccount;
use Shop\PlainTextExceptionHandler;
use Shop\ShopController;

require __DIR__ . '/autoload.php';

foreach (['PACKAGES', 'SERVICES'] as $manifest) {
    // Only var/ is writable by the workers.
    $_ENV["APP_{$manifest}_CACHE"] = __DIR__ . '/var/' . strtolower($manifest) . '.php';
}
$app = new Application(__DIR__);
$app->useStoragePath(__DIR__ . '/var');
$app->singleton(HttpKernel::class, Kernel::class);
$app->singleton(ConsoleKernel::class, \Illuminate\Foundation\Console\Kernel::class);
$app->singleton(ExceptionHandler::class, PlainTextExceptionHandler::class);
$app->booted(static fn (Application $app) => ShopController::register($app->make('router')));
$app->booted(static fn (Application $app) => LaravelAccount::register($app->make('router')));
$app->booted(static fn (Application $app) => Dashboard::register($app->make('router')));

return $app;
