<?php

declare(strict_types=1);

use Illuminate\Contracts;
use Illuminate\Foundation;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Support\Facades\Cache;

require dirname(__DIR__) . '/vendor/autoload.php';

$app = new Foundation\Application(dirname(__DIR__));
$app->useStoragePath(dirname(__DIR__) . '/var');
$app->singleton(Contracts\Http\Kernel::class, Foundation\Http\Kernel::class);
$app->singleton(Contracts\Console\Kernel::class, Foundation\Console\Kernel::class);
$app->singleton(Contracts\Debug\ExceptionHandler::class, Foundation\Exceptions\Handler::class);
$app->booted(static fn () => $app->make('router')->middleware(StartSession::class)->get('/', static fn () => implode(' ', [
    session()->increment('count'),
    Cache::increment('count'),
    Cache::store('fragments')->increment('count'),
    Cache::lock('report', 600)->get() ? 'acquired' : 'busy',
])));

return $app;
