<?php

declare(strict_types=1);

namespace App;

use Illuminate\Cookie\Middleware\AddQueuedCookiesToResponse;
use Illuminate\Cookie\Middleware\EncryptCookies;
use Illuminate\Foundation\Support\Providers\RouteServiceProvider as BaseProvider;
use Illuminate\Routing\Middleware\ThrottleRequests;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Support\Facades\Route;

/**
 * Serves one page, with and without a rate limiter.
 */
final class RouteServiceProvider extends BaseProvider
{
    public function boot(): void
    {
        $this->routes(static function (): void {
            $web = [EncryptCookies::class, AddQueuedCookiesToResponse::class, StartSession::class];
            Route::get('/', Page::class)->middleware($web);
            Route::get('/limited', Page::class)->middleware([...$web, ThrottleRequests::class . ':1000000000,1']);
        });
    }
}
