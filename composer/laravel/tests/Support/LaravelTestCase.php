<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests\Support;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\MemoryLogger;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\CoatcheckServiceProvider;
use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Illuminate\Cache\CacheServiceProvider;
use Illuminate\Cache\Repository as Cache;
use Illuminate\Config\Repository as Config;
use Illuminate\Filesystem\Filesystem;
use Illuminate\Foundation\Application;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\SessionServiceProvider;
use Illuminate\Support\Facades\Facade;
use PHPUnit\Framework\TestCase;

/**
 * Boots a Laravel application with the service provider. Each test gets a unique prefix in the
 * shared daemon.
 */
abstract class LaravelTestCase extends TestCase
{
    protected Application $app;
    protected MemoryLogger $log;
    protected string $prefix;

    /** The value of coatcheck.session.locking. Tests opt in, unless they select the default with null. */
    protected ?bool $locking = true;

    /** @return array<string, array{?bool}> */
    public static function provideLockingModes(): array
    {
        return ['default' => [null], 'locking' => [true]];
    }

    /** PHP 8.6 warns when it loads Laravel's own handlers, which lack two methods. */
    public static function setUpBeforeClass(): void
    {
        foreach (['Array', 'CacheBased', 'Cookie', 'File'] as $kind) {
            @class_exists("Illuminate\\Session\\{$kind}SessionHandler");
        }
    }

    protected function setUp(): void
    {
        $this->prefix = 'test-' . bin2hex(random_bytes(4)) . '-';
        $this->log = new MemoryLogger();
        $this->app = $this->createApplication();
    }

    protected function tearDown(): void
    {
        Facade::clearResolvedInstances();
        Application::setInstance(null);
    }

    /** @param array<string, mixed> $config configuration overrides in dot notation */
    protected function createApplication(array $config = []): Application
    {
        $app = new Application(getenv('COATCHECK_TEST_DIR') . '/app');
        $app->instance('config', new Config(['app' => ['name' => 'test', 'env' => 'testing'], 'cache' => [], 'session' => []]));
        $app->make('config')->set($config + [
            'cache.default' => 'coatcheck',
            'cache.prefix' => $this->prefix,
            'coatcheck.dsn' => Daemon::sharedSocket(),
            'coatcheck.prefix' => $_SERVER['COATCHECK_PREFIX'] ?? '',
            'coatcheck.session' => ['prefix' => $this->prefix, 'lock_wait' => 30],
            'session.driver' => 'coatcheck',
            'session.cookie' => 'laravel_session',
            'session.lifetime' => 2,
            'session.lottery' => [0, 1],
            'session.path' => '/',
            'session.domain' => null,
            'session.secure' => false,
            'session.expire_on_close' => false,
        ]);
        if (!$app->make('config')->has('coatcheck.session.locking')) {
            $app->make('config')->set('coatcheck.session.locking', $this->locking);
        }
        $app->instance('log', $this->log);
        $app->instance('files', new Filesystem());
        Facade::setFacadeApplication($app);
        foreach ([CacheServiceProvider::class, SessionServiceProvider::class, CoatcheckServiceProvider::class] as $provider) {
            $app->register($provider);
        }
        $app->boot();
        return $app;
    }

    /**
     * Serves a request with a new application, as php-fpm does.
     *
     * @param callable(\Illuminate\Session\Store, Application): mixed $action
     * @param array<string, mixed> $config
     * @return array<string, string> the cookies of the response
     */
    protected function visit(?string $id, callable $action, array $config = []): array
    {
        $site = new Site($this->createApplication($config));
        $cookies = $site->handle($id, $action);
        $site->app->terminate();
        return $cookies;
    }

    protected function cache(): Cache
    {
        return $this->app->make('cache')->store('coatcheck');
    }

    protected function store(): CoatcheckStore
    {
        return $this->cache()->getStore();
    }

    /** Returns a separate connection for inspecting what the application stored. */
    protected function client(): Client
    {
        return Client::connect(Daemon::sharedSocket(), ['transport' => 'stream']);
    }

    protected function values(): \Coatcheck\Client\Bucket
    {
        return $this->client()->bucket("laravel:$this->prefix");
    }

    /** Returns the session handler of a new application, to simulate a concurrent request. */
    protected function handler(array $config = []): CoatcheckSessionHandler
    {
        $app = $this->createApplication($config);
        $app->make(StartSession::class); // begins the request
        return $app->make(CoatcheckSessionHandler::class);
    }
}
