<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Laravel\Tests\Support\DifferentialTestCase;
use Coatcheck\Laravel\Tests\Support\Site;
use Coatcheck\Laravel\Tests\Support\TenantPrefixes;
use Illuminate\Cache\CacheManager;
use Illuminate\Cache\RateLimiter;
use Illuminate\Foundation\Application;
use Illuminate\Http\Request;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\Store;
use Illuminate\Support\Facades\Facade;
use PHPUnit\Framework\Attributes\DataProvider;

final class TenancyTest extends DifferentialTestCase
{
    private const ID = 'tenancy000000000000000000000000000000000';

    /** @return array<string, array{string, bool}> the driver, and whether requests use a clone, as in Octane */
    public static function provideWorkers(): array
    {
        return [
            'redis' => ['redis', false],
            'redis, sandboxed' => ['redis', true],
            'coatcheck' => ['coatcheck', false],
            'coatcheck, sandboxed' => ['coatcheck', true],
        ];
    }

    /** @dataProvider provideWorkers */
    #[DataProvider('provideWorkers')]
    public function testSessionsFollowCachePrefix(string $driver, bool $isSandboxed): void
    {
        $worker = $this->createWorker($driver, 0);
        $visits = [];
        foreach (['a', 'a', 'b', 'a', 'b'] as $tenant) {
            $app = self::beginRequest($worker, $isSandboxed);
            $this->switchTenant($app, $tenant);
            $visits[] = self::serveUnblocked($app, self::ID, static fn (Store $session) => $session->increment('visits'));
        }
        self::assertSame([1, 2, 1, 3, 2], $visits);
    }

    /** @dataProvider provideWorkers */
    #[DataProvider('provideWorkers')]
    public function testForgottenDriversUnlockWhenRequestEnds(string $driver, bool $isSandboxed): void
    {
        $app = self::beginRequest($this->createWorker($driver, 0), $isSandboxed);
        $sessions = []; // retained, so that no destructor releases a lock
        foreach (['a', 'b'] as $tenant) {
            $sessions[] = $this->startSession($app, $tenant);
        }
        $this->switchTenant($app, 'c');
        $app->terminate();

        $other = self::beginRequest($this->createWorker($driver, 1));
        foreach (['a', 'b'] as $tenant) {
            self::assertTrue($this->startSession($other, $tenant)->isStarted());
        }
        $other->terminate();
    }

    /** @dataProvider provideWorkers */
    #[DataProvider('provideWorkers')]
    public function testSuccessorDoesNotWaitForForgottenDriver(string $driver, bool $isSandboxed): void
    {
        $app = self::beginRequest($this->createWorker($driver, 0), $isSandboxed);
        $sessions = []; // retained, so that no destructor releases a lock
        foreach ([['a', 2], ['b', 2], ['a', 2], ['a', 60], ['a', 2]] as [$tenant, $minutes]) {
            $app->make('config')->set('session.lifetime', $minutes);
            $sessions[] = $this->startSession($app, $tenant);
        }
        end($sessions)->put('user', 7);
        end($sessions)->save();
        $app->terminate();

        $other = self::beginRequest($this->createWorker($driver, 1));
        self::assertSame(7, $this->startSession($other, 'a')->get('user'));
        $other->terminate();
    }

    public function testSwitchingBackKeepsLock(): void
    {
        $app = self::beginRequest($this->createWorker('coatcheck', 0));
        $session = $this->startSession($app, 'a');
        $this->switchTenant($app, 'b');
        $this->switchTenant($app, 'a');

        $this->expectException(\Coatcheck\BusyException::class);
        $this->startSession(self::beginRequest($this->createWorker('coatcheck', 1)), 'a');
    }

    public function testSuccessorUsesNewLifetime(): void
    {
        $app = self::beginRequest($this->createWorker('coatcheck', 0));
        $forgotten = $this->startSession($app, 'a');
        $app->make('config')->set('session.lifetime', 60);
        $session = $this->startSession($app, 'a');
        $session->put('login_web_' . sha1('guard'), 7);
        $session->save();

        self::assertGreaterThan(30 * 60_000, $session->getHandler()->userSessions(7)->list()[0]['ttl_ms']);
    }

    public function testWorkerDoesNotAccumulateHandlers(): void
    {
        $app = self::beginRequest($this->createWorker('coatcheck', 0));
        $handler = \WeakReference::create($this->startSession($app, 'a')->getHandler());
        $app->terminate();
        $this->switchTenant($app, 'b');

        self::assertTrue($handler->get() === null);
    }

    /** stancl/tenancy creates cache managers in these two ways. */
    public function testOtherCacheManagersHaveDriver(): void
    {
        $this->assertSameAsRedis(static function (Application $app): array {
            $app->make('cache')->put('key', 'value');
            $app->extend('cache', static fn () => new CacheManager($app));
            $app->bind('globalCache', static fn () => new CacheManager($app));
            return [$app->make('cache')->get('key'), $app->make('globalCache')->get('key')];
        });
    }

    public function testApplicationCanSeparateTenantsItself(): void
    {
        $worker = (new Site($this->createUnblockedHost('coatcheck', 0)))->app;
        $worker->make('config')->set('coatcheck.tenants', 'shared');
        $worker->make('auth')->guard();
        $worker->make('redirect');
        $limiter = $worker->make(RateLimiter::class);

        $outcomes = [];
        foreach (['a', 'b', null, 'a', null] as $tenant) {
            $app = self::beginRequest($worker, isSandboxed: true);
            TenantPrefixes::switchTo(null);
            TenantPrefixes::switchTo($tenant);
            $app->make('config')->set('database.connections.tenant.database', $tenant);
            $app->make('config')->set('database.default', 'tenant');
            $outcomes[] = self::serveUnblocked($app, self::ID, static function (Store $session) use ($app, $tenant, $limiter): array {
                TenantPrefixes::switchTo('other');
                TenantPrefixes::switchTo($tenant);
                self::assertSame($session, $app->make('auth')->guard()->getSession());
                self::assertSame($session, $app->make('redirect')->to('/')->getSession());
                $cache = $app->make('cache');
                return [$session->increment('visits'), $cache->increment('visits'), $limiter->hit('hits'), $cache->lock('job', 60)->get()];
            });
        }

        $firstVisit = [1, 1, 1, true];
        $secondVisit = [2, 2, 2, false];
        self::assertSame([$firstVisit, $firstVisit, $firstVisit, $secondVisit, $secondVisit], $outcomes);

        TenantPrefixes::switchTo('b');
        self::assertSame(1, $app->make('cache')->forgetDriver()->get('visits'), 'a new store must keep the tenant');
    }

    /** Creates an application that derives its namespace, and has already created its session driver. */
    private function createWorker(string $driver, int $number): Application
    {
        $app = $this->createUnblockedHost($driver, $number);
        $app->make('config')->set('coatcheck.session.prefix', null);
        $app->make('session')->driver();
        return $app;
    }

    private static function beginRequest(Application $worker, bool $isSandboxed = false): Application
    {
        $app = $isSandboxed ? clone $worker : $worker;
        Application::setInstance($app);
        Facade::clearResolvedInstances();
        Facade::setFacadeApplication($app);
        $app->instance('request', Request::create('/'));
        $app->make('session')->setContainer($app);
        if ($app->bound('auth')) {
            $app->make('auth')->setApplication($app);
        }
        $app->make(StartSession::class);
        return $app;
    }

    private function switchTenant(Application $app, string $tenant): Store
    {
        $app->make('config')->set('cache.prefix', $this->prefix . $tenant);
        $app->make('cache')->forgetDriver();
        return $app->make('session')->forgetDrivers()->driver();
    }

    private function startSession(Application $app, string $tenant): Store
    {
        $session = $this->switchTenant($app, $tenant);
        $session->setId(self::ID);
        $session->start();
        return $session;
    }
}
