<?php

declare(strict_types=1);

$providers = [
    Illuminate\Auth\AuthServiceProvider::class,
    Illuminate\Bus\BusServiceProvider::class,
    Illuminate\Cache\CacheServiceProvider::class,
    Illuminate\Cookie\CookieServiceProvider::class,
    Illuminate\Database\DatabaseServiceProvider::class,
    Illuminate\Encryption\EncryptionServiceProvider::class,
    Illuminate\Filesystem\FilesystemServiceProvider::class,
    Illuminate\Foundation\Providers\ConsoleSupportServiceProvider::class,
    Illuminate\Foundation\Providers\FoundationServiceProvider::class,
    Illuminate\Hashing\HashServiceProvider::class,
    Illuminate\Pagination\PaginationServiceProvider::class,
    Illuminate\Queue\QueueServiceProvider::class,
    Illuminate\Redis\RedisServiceProvider::class,
    Illuminate\Session\SessionServiceProvider::class,
    Illuminate\View\ViewServiceProvider::class,
    App\RouteServiceProvider::class,
];
// A site on Redis loads no code of the package.
if (env('BENCH_CLIENT') === 'coatcheck') {
    $providers[] = Coatcheck\Laravel\CoatcheckServiceProvider::class;
}

return ['env' => 'production', 'timezone' => 'UTC', 'key' => str_repeat('k', 32), 'cipher' => 'AES-256-CBC', 'providers' => $providers];
