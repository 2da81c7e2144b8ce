<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests\Support;

use Illuminate\Support\Facades\Auth;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\Session;

/** Separates tenants by their prefixes, which COATCHECK_TENANTS=shared leaves to the application. */
final class TenantPrefixes
{
    private static string $cachePrefix;
    private static string $sessionPrefix;

    public static function switchTo(int|string|null $tenantId): void
    {
        self::$cachePrefix ??= Cache::getStore()->getPrefix();
        self::$sessionPrefix ??= Session::getHandler()->prefix();
        $suffix = $tenantId === null ? '' : ":tenant-$tenantId:";

        Cache::getStore()->setPrefix(self::$cachePrefix . $suffix);
        config(['cache.stores.coatcheck.prefix' => self::$cachePrefix . $suffix]);
        if (request()->hasSession()) {
            return; // a request keeps the session that it has started
        }
        config(['coatcheck.session.prefix' => self::$sessionPrefix . $suffix]);
        Session::forgetDrivers();
        Auth::forgetGuards();
        app()->forgetInstance('session.store');
        app('redirect')->setSession(app('session.store'));
    }
}
