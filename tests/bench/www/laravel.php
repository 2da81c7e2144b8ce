<?php

/**
 * A minimal Laravel application that increments a counter in its session and prints it.
 *
 * The pool sets BENCH_DRIVER (coatcheck or redis) and BENCH_SOCKET. The query has kib, the size of
 * the session; storage (plain or encrypted); and reads, the number of cache entries to read. With Redis,
 * no code of the package is loaded.
 */

declare(strict_types=1);

use Coatcheck\Laravel\CoatcheckServiceProvider;
use Illuminate\Cache\CacheServiceProvider;
use Illuminate\Config\Repository as Config;
use Illuminate\Encryption\EncryptionServiceProvider;
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Bootstrap\BootProviders;
use Illuminate\Foundation\Http\Kernel;
use Illuminate\Http\Request;
use Illuminate\Redis\RedisServiceProvider;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\SessionServiceProvider;
use Illuminate\Support\Facades\Cache;
use Illuminate\Support\Facades\Facade;

require 'Illuminate/autoload.php';

/** @return list<array<string, mixed>> small rows, because decoding one long string costs almost nothing */
function generateCart(int $bytes): array
{
    $row = ['sku' => str_repeat('s', 16), 'quantity' => 1, 'price' => 1999];
    return array_fill(0, intdiv($bytes, strlen('i:100;' . serialize($row))), $row);
}

$driver = getenv('BENCH_DRIVER');
$socket = getenv('BENCH_SOCKET');
$providers = [
    CacheServiceProvider::class, EncryptionServiceProvider::class, RedisServiceProvider::class,
    SessionServiceProvider::class,
];
$config = [
    'app' => ['key' => str_repeat('k', 32), 'cipher' => 'AES-256-CBC'],
    'cache' => ['default' => $driver, 'prefix' => 'bench', 'stores' => [$driver => ['driver' => $driver]]],
    'session' => [
        'driver' => $driver, 'encrypt' => $_GET['storage'] === 'encrypted', 'cookie' => 'PHPSESSID', 'lifetime' => 120,
        'expire_on_close' => false, 'lottery' => [0, 1], 'path' => '/', 'domain' => null,
    ],
];
if ($driver === 'coatcheck') {
    require __DIR__ . '/autoload.php';
    $providers[] = CoatcheckServiceProvider::class;
    $config['coatcheck'] = ['dsn' => $socket];
} else {
    $config['database'] = ['redis' => ['default' => ['host' => $socket, 'port' => 0, 'persistent' => true]]];
}

$app = new Application(__DIR__);
// Every real application makes this call, which loads Dotenv. Do not charge that to the package.
$app->configurationIsCached();
$app->instance('config', new Config($config));
Facade::setFacadeApplication($app);
array_map($app->register(...), $providers);
$app->bootstrapWith([BootProviders::class]);
$app->make('router')->get('/', static function (Request $request): int {
    $reads = (int) $request->query('reads');
    for ($i = 0; $i < $reads; $i++) {
        Cache::rememberForever("product:$i", static fn (): array => generateCart(200));
    }
    $request->session()->put('cart', generateCart(1024 * (int) $request->query('kib')));
    return $request->session()->increment('n');
})->middleware(StartSession::class);

$kernel = $app->make(Kernel::class);
$request = Request::capture();
$response = $kernel->handle($request);
$response->send();
$kernel->terminate($request, $response);
