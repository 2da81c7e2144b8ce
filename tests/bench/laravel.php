<?php

/**
 * Measures sequential Laravel requests that change their session. Each boots a new application, as
 * under php-fpm, and uses a persistent connection.
 *
 *     php laravel.php SECONDS DRIVER SOCKET KIB STORAGE
 *
 * DRIVER is coatcheck or redis, KIB the size of the session, and STORAGE plain or encrypted. Prints JSON
 * with the time of each request, and the number of requests that did not read the previous write.
 */

declare(strict_types=1);

use Coatcheck\Laravel\CoatcheckServiceProvider;
use Illuminate\Cache\CacheServiceProvider;
use Illuminate\Config\Repository as Config;
use Illuminate\Console\Application as Artisan;
use Illuminate\Encryption\EncryptionServiceProvider;
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Bootstrap\BootProviders;
use Illuminate\Foundation\Http\Kernel;
use Illuminate\Http\Request;
use Illuminate\Redis\RedisServiceProvider;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\SessionServiceProvider;
use Illuminate\Support\Facades\Facade;

require __DIR__ . '/../../composer/laravel/tests/autoload.php';

const WARM_UP = 8;
const PROVIDERS = [
    CacheServiceProvider::class, EncryptionServiceProvider::class, RedisServiceProvider::class,
    SessionServiceProvider::class, CoatcheckServiceProvider::class,
];

/** @return list<array<string, mixed>> small rows, because decoding one long string costs almost nothing */
function generateCart(int $bytes): array
{
    $row = ['sku' => str_repeat('s', 16), 'quantity' => 1, 'price' => 1999];
    return array_fill(0, intdiv($bytes, strlen('i:100;' . serialize($row))), $row);
}

/**
 * @param array<string, mixed> $config
 * @param list<array<string, mixed>> $cart
 * @return int the number of requests that the session has seen
 */
function serveRequest(array $config, string $id, array $cart): int
{
    $app = new Application(__DIR__);
    $app->instance('config', new Config($config));
    Facade::setFacadeApplication($app);
    array_map($app->register(...), PROVIDERS);
    $app->bootstrapWith([BootProviders::class]);
    $app->make('router')->get('/', static function (Request $request) use ($cart): int {
        $request->session()->put('cart', $cart);
        return $request->session()->increment('n');
    })->middleware(StartSession::class);

    $kernel = $app->make(Kernel::class);
    $request = Request::create('/', cookies: ['session' => $id]);
    $response = $kernel->handle($request);
    $kernel->terminate($request, $response);
    return (int) $response->getContent();
}

[, $seconds, $driver, $socket, $kib, $storage] = $argv;
$config = [
    'app' => ['key' => random_bytes(32), 'cipher' => 'AES-256-CBC'],
    'cache' => ['stores' => ['redis' => ['driver' => 'redis']]],
    'coatcheck' => ['dsn' => $socket],
    'database' => ['redis' => ['default' => ['host' => $socket, 'port' => 0, 'persistent' => true]]],
    'session' => [
        'driver' => $driver, 'encrypt' => $storage === 'encrypted', 'cookie' => 'session', 'lifetime' => 120,
        'expire_on_close' => false, 'lottery' => [0, 1], 'path' => '/', 'domain' => null,
    ],
];
$id = bin2hex(random_bytes(20));
$cart = generateCart(1024 * (int) $kib);
$latencies = [];
$mismatches = 0;
$deadline = hrtime(true) + (int) ((float) $seconds * 1e9);

for ($i = 1; hrtime(true) < $deadline || $latencies === []; $i++) {
    $start = hrtime(true);
    $count = serveRequest($config, $id, $cart);
    if ($i > WARM_UP) {
        $latencies[] = hrtime(true) - $start;
        $mismatches += $count === $i ? 0 : 1;
    }
    // php-fpm frees the application outside the request.
    Artisan::forgetBootstrappers();
    gc_collect_cycles();
}

echo json_encode(['latencies_ns' => $latencies, 'mismatches' => $mismatches], JSON_THROW_ON_ERROR);
