<?php

declare(strict_types=1);

namespace Shop;

use Coatcheck\Laravel\Events\LockWaited;
use Illuminate\Http\Request;
use Illuminate\Routing\Router;
use Illuminate\Support\Facades\Event;

/**
 * Twenty routes that a page loads concurrently. Every third one writes the session. The seventh only
 * reads it, but is slow, and SHOP_MERGES puts it in merge mode. With SHOP_ROTATES_TOKEN, it
 * replaces the CSRF token.
 */
final class Dashboard
{
    public static function register(Router $router): void
    {
        foreach (range(1, 20) as $number) {
            $route = $router->get("/widget/$number/{secret}", static function (Request $request) use ($number): string {
                if ($number % 3 === 0) {
                    $request->session()->increment('views');
                }
                if ($number === 7 && getenv('SHOP_ROTATES_TOKEN')) {
                    $request->session()->regenerateToken();
                }
                while ($number === 7 && !file_exists(storage_path('widgets-requested'))) {
                    usleep(1000);
                }
                usleep($number === 7 ? 1_000_000 : 0);
                return 'widget';
            })->middleware('web')->name("widget.$number");
            if ($number === 7 && getenv('SHOP_MERGES')) {
                $route->mergeSession();
            }
        }
        Event::listen(static function (LockWaited $event): void {
            $line = sprintf("%s waited for %s\n", $event->wait->route, $event->wait->blockedBy);
            file_put_contents(storage_path('waits'), $line, FILE_APPEND);
        });
    }
}
