<?php

/**
 * The sample of coatcheck/laravel, for a site with a prefix, one without, and two separate tenants.
 */

declare(strict_types=1);

use Coatcheck\Laravel\CoatcheckServiceProvider;
use Coatcheck\Laravel\Tenancy\TenantNames;
use Illuminate\Cache\CacheServiceProvider;
use Illuminate\Cache\RateLimiter;
use Illuminate\Config\Repository;
use Illuminate\Database\Eloquent\Model;
use Illuminate\Filesystem\Filesystem;
use Illuminate\Foundation\Application;
use Illuminate\Session\SessionServiceProvider;
use Illuminate\Support\Facades\Facade;

require "$root/composer/laravel/tests/autoload.php";

/** @return iterable<string, Application> */
function boot_laravel_sites(string $tenantCreatedAt): iterable
{
    // Since 0.2, a site without a prefix must say so, and Laravel reads "empty" as the empty string.
    $prefixes = ['unnamed' => 'empty', 'shop' => 'shop', 'tenant' => 'shop'];
    if (class_exists(TenantNames::class)) { // since 0.3, a tenant needs no database of its own
        $prefixes['tenant model'] = 'shop';
    }
    foreach ($prefixes as $name => $prefix) {
        putenv("COATCHECK_PREFIX=$prefix");
        putenv(str_starts_with($name, 'tenant') ? 'COATCHECK_TENANTS=separate' : 'COATCHECK_TENANTS');
        $app = new Application(getcwd());
        $app->instance('env', 'production');
        $app->instance('files', new Filesystem());
        $app->instance('config', new Repository([
            'app' => ['name' => 'Laravel', 'env' => 'production'],
            'cache' => [
                'default' => 'coatcheck',
                'prefix' => 'laravel_cache_',
                'stores' => ['limits' => ['driver' => 'coatcheck', 'table' => 'limits']],
            ],
            'database' => ['default' => 'mysql', 'connections' => ['mysql' => ['database' => 'central']]],
            'session' => ['driver' => 'coatcheck', 'cookie' => 'laravel_session', 'lifetime' => LIFETIME_SECONDS / 60],
            'auth' => ['defaults' => ['guard' => 'web'], 'guards' => ['web' => ['driver' => 'session']]],
            'logging' => ['default' => 'stderr', 'channels' => ['stderr' => ['driver' => 'errorlog']]],
        ]));
        Facade::clearResolvedInstances();
        Facade::setFacadeApplication($app);
        array_map($app->register(...), [CacheServiceProvider::class, SessionServiceProvider::class, CoatcheckServiceProvider::class]);
        $app->boot();
        if ($name === 'tenant') {
            $app->make('config')->set('database.connections.mysql.database', 'acme');
            $app->instance('coatcheck.tenant', 7);
        } elseif ($name === 'tenant model') {
            $model = new class extends Model {
                protected $table = 'tenants';
                protected $dateFormat = 'Y-m-d H:i:s';
            };
            $app->instance('coatcheck.tenant', $model->newFromBuilder(['id' => 8, 'created_at' => $tenantCreatedAt]));
        }
        yield $name => $app;
    }
}

function start_laravel_session(Application $app): Illuminate\Contracts\Session\Session
{
    $session = $app->make('session')->driver();
    $session->setId(sample_session_id('laravel'));
    $session->start();
    return $session;
}

// After this edit, only the package's records tell the tenant from a successor.
const EDITED_CREATION_TIME = '2021-01-01 00:00:00';

return [
    'write' => static function (): void {
        foreach (boot_laravel_sites('2020-01-01 00:00:00') as $name => $app) {
            $cache = $app->make('cache')->store();
            $cache->putMany(sample_values(), LIFETIME_SECONDS);
            $cache->forever('forever', $name);
            $cache->increment('counter', 3);
            $app->make('cache')->store('limits')->forever('limit', $name);
            $cache->tags(['kept', 'both'])->put('tagged', 'kept', LIFETIME_SECONDS);
            $cache->tags(['flushed', 'both'])->put('tagged', 'flushed', LIFETIME_SECONDS);
            $cache->tags('flushed')->flush();
            $cache->lock('report', LIFETIME_SECONDS, 'job')->get();
            $app->make(RateLimiter::class)->hit('login', LIFETIME_SECONDS);
            $session = start_laravel_session($app);
            $session->put(sample_values() + ['site' => $name, 'login_web_' . sha1(Illuminate\Auth\SessionGuard::class) => 42]);
            $session->save();
            if ($name === 'tenant model') {
                $tenant = $app->make('coatcheck.tenant')->setCreatedAt(EDITED_CREATION_TIME);
                $app->make('events')->dispatch('eloquent.saving: ' . $tenant::class, $tenant);
            }
        }
    },
    'read' => static function (): iterable {
        foreach (boot_laravel_sites(EDITED_CREATION_TIME) as $name => $app) {
            $cache = $app->make('cache')->store();
            $session = start_laravel_session($app);
            foreach ([...array_keys(sample_values()), 'forever', 'counter'] as $key) {
                yield "$name: cache $key" => $cache->get($key);
            }
            foreach ([...array_keys(sample_values()), 'site'] as $key) {
                yield "$name: session $key" => $session->get($key);
            }
            yield "$name: store with a table" => $app->make('cache')->store('limits')->get('limit');
            yield "$name: sessions of the user" => count($session->getHandler()->userSessions(42)->list());
            yield "$name: tagged" => $cache->tags(['kept', 'both'])->get('tagged');
            yield "$name: flushed earlier" => $cache->tags(['flushed', 'both'])->get('tagged');
            $cache->tags('both')->flush();
            yield "$name: flushed now" => $cache->tags(['kept', 'both'])->get('tagged');
            yield "$name: attempts" => $app->make(RateLimiter::class)->attempts('login');
            yield "$name: lock is free" => $cache->lock('report', 10)->get();
            yield "$name: owner releases lock" => $cache->restoreLock('report', 'job')->release();
        }
    },
];
