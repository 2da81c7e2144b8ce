<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Tests\Support\DifferentialTestCase;
use Illuminate\Cache\RateLimiter;
use Illuminate\Database\Eloquent\Model;
use Illuminate\Foundation\Application;
use Illuminate\Http\Request;
use Illuminate\Redis\RedisServiceProvider;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\SessionManager;
use Illuminate\Session\Store;
use PHPUnit\Framework\Attributes\DataProvider;

/** Tests COATCHECK_TENANTS in an application that switches its tenants itself. */
final class TenantSwitchTest extends DifferentialTestCase
{
    private const ID = 'tenancy000000000000000000000000000000000';
    private const FIRST_VISIT = [1, 1, 1, 1, 1, true];
    private const SECOND_VISIT = [2, 2, 2, 2, 2, false];

    protected ?bool $locking = null;
    private ?string $tenant = null;

    /** @return iterable<string, array{\Closure(Application, ?string): mixed}> */
    public static function provideSwitches(): iterable
    {
        $set = static fn (string $key, string $central) => static fn (Application $app, ?string $tenant) =>
            $app->make('config')->set("database.connections.$key", $tenant ?? $central);
        yield "stancl's database" => [self::switchDatabase(...)];
        yield "stancl's Redis prefix" => [static fn (Application $app, ?string $tenant) =>
            $app->make('redis')->connection()->client()->setOption(\Redis::OPT_PREFIX, $tenant === null ? 'shop_' : "tenant$tenant")];
        yield "spatie's connection for users" => [$set('users.database', '')];
        yield 'database name' => [$set('central.database', 'shop')];
        yield 'table prefix' => [$set('central.prefix', '')];
        yield 'schema' => [$set('central.search_path', '')];
        yield 'server' => [$set('central.host', 'primary')];
    }

    /** @dataProvider provideSwitches */
    #[DataProvider('provideSwitches')]
    public function testSeparateFollowsTheTenantInEveryRuntime(\Closure $switch): void
    {
        $worker = $this->boot('separate');
        // A worker has created its drivers before the first switch.
        $worker->make('session')->driver();
        $worker->make(RateLimiter::class);
        $worker->make('cache')->store('own');
        $runtimes = [fn () => $this->boot('separate'), static fn () => $worker, static fn () => self::createSandbox($worker)];
        foreach (['a', 'b', null] as $tenant) {
            foreach ($runtimes as $number => $createApplication) {
                $app = $createApplication();
                Application::setInstance($app);
                $switch($app, $this->tenant = $tenant);
                self::assertSame([...array_fill(0, 5, $number + 1), $number === 0], $this->recordVisit($app), "tenant $tenant, runtime $number");
                $switch($app, $this->tenant = null);
            }
        }
        self::assertSame("laravel:shop_$this->prefix", $worker->make('session')->getHandler()->prefix(), 'the central site keeps its sessions');
        self::assertSame([], $this->log->lines);
    }

    /** @dataProvider provideSwitches */
    #[DataProvider('provideSwitches')]
    public function testSessionAfterASwitchNeedsATenantOrTheSetting(\Closure $switch): void
    {
        foreach ([null, 'separate'] as $setting) {
            $unnamed = $this->boot($setting);
            $switch($unnamed, 'a');
            $message = Thrown::by(fn () => $this->recordVisit($unnamed), InvalidArgumentException::class)->getMessage();
            self::assertMatchesRegularExpression('/names no tenant.*COATCHECK_TENANTS=separate.*COATCHECK_TENANTS=shared/', $message);
        }

        foreach (['a' => self::FIRST_VISIT, 'b' => self::SECOND_VISIT] as $tenant => $expected) {
            $shared = $this->boot(' Shared');
            $switch($shared, $tenant);
            self::assertSame($expected, $this->recordVisit($shared));
        }
    }

    public function testSessionsFollowAPrefixThatIsSetOnTheCacheStore(): void
    {
        $worker = $this->boot('separate');
        foreach ([['a', self::FIRST_VISIT], ['b', self::FIRST_VISIT], ['a', self::SECOND_VISIT]] as [$tenant, $expected]) {
            $this->tenant = $tenant;
            $worker->make('cache')->store()->setPrefix($this->prefix . $tenant);
            $worker->make('cache')->store('own')->setPrefix("{$this->prefix}own$tenant");
            self::assertSame($expected, $this->recordVisit($worker));
        }
    }

    public function testSingleSiteIsNeverRefused(): void
    {
        $page = $this->boot(null);
        $lock = self::serveUnblocked($page, self::ID, static function (Store $session) use ($page): bool {
            $page->make('config')->set('database.default', 'reports'); // DB::usingConnection()
            $session->save();
            $session->start();
            return $page->make('cache')->lock('job', 60)->get();
        });
        self::assertCount(1, $this->log->lines, 'the cache store was created after the switch');
        self::assertStringContainsString('COATCHECK_TENANTS=separate', $this->log->lines[0]);

        $job = $this->boot(null);
        self::switchDatabase($job, 'a');
        self::assertSame([true, false], [$lock, $job->make('cache')->lock('job', 60)->get()]);
        self::assertTrue($job->make('session')->start());

        $replica = $this->boot(null);
        $replica->make('config')->set('database.default', 'replica');
        $trial = $this->boot(null, ['coatcheck.migration.stage' => 'trial', 'session.driver' => 'redis']);
        self::switchDatabase($trial, 'a');
        foreach ([$replica, $trial] as $app) {
            self::assertTrue(self::serveUnblocked($app, bin2hex(random_bytes(20)), static fn (Store $session) => $session->isStarted()));
        }
        self::assertCount(1, $this->log->lines);
    }

    public function testOtherSessionTableIsRefusedDespiteAConstantPrefix(): void
    {
        $app = $this->boot(null);
        $app->make('config')->set(['cache.prefix' => "{$this->prefix}constant", 'session.table' => 'sessions_a']);
        self::assertStringContainsString('session.table', Thrown::by(fn () => $this->recordVisit($app), InvalidArgumentException::class)->getMessage());
    }

    public function testBindingThatUsesTheCacheIsRefused(): void
    {
        $app = $this->boot('separate');
        $app->bind('coatcheck.tenant', static fn () => $app->make('cache')->get('tenant'));
        self::assertStringContainsString('must not use', Thrown::by(fn () => $this->recordVisit($app), InvalidArgumentException::class)->getMessage());
    }

    public function testJobEndsOnlyTheCurrentTenantsSessions(): void
    {
        $worker = $this->boot('separate');
        foreach (['a', 'b'] as $tenant) {
            self::switchDatabase($worker, $this->tenant = $tenant);
            self::serveUnblocked($worker, self::ID, static fn (Store $session) => $session->put('login_web_' . sha1('guard'), 1));
        }
        foreach (['a', 'b'] as $tenant) {
            self::switchDatabase($worker, $this->tenant = $tenant);
            self::assertSame(1, $worker->make('session')->getHandler()->userSessions(1)->endAll());
        }
    }

    public function testManagerThatCannotFollowIsRefused(): void
    {
        $app = $this->boot('separate');
        $app->singleton('session', static fn () => new class ($app) extends SessionManager {
        });
        $app->make('session')->driver();
        $this->tenant = 'a';
        self::assertStringContainsString('forgetDrivers', Thrown::by(fn () => $this->recordVisit($app), InvalidArgumentException::class)->getMessage());
    }

    public function testUnknownValueIsRejected(): void
    {
        foreach (['seperate', true] as $value) {
            $error = Thrown::by(fn () => $this->boot($value)->make('cache')->store(), InvalidArgumentException::class);
            self::assertStringContainsString('is not valid', $error->getMessage());
        }
    }

    /** @param array<string, mixed> $config */
    private function boot(mixed $tenants, array $config = []): Application
    {
        $user = new class extends Model {
            protected $connection = 'users';
        };
        $central = ['host' => 'primary', 'database' => 'shop'];
        $app = $this->createApplication($config + [
            'coatcheck.tenants' => $tenants,
            'coatcheck.session' => [],
            'auth.providers.users' => ['driver' => 'eloquent', 'model' => $user::class],
            'cache.stores' => ['redis' => ['driver' => 'redis'], 'own' => ['driver' => 'coatcheck', 'prefix' => "{$this->prefix}own"]],
            'database' => [
                'default' => 'central',
                'connections' => ['central' => $central, 'replica' => ['host' => 'replica'] + $central, 'reports' => ['database' => 'reports']],
                'redis' => ['options' => ['prefix' => 'shop_'], 'default' => ['host' => self::redisSocket(), 'port' => 0]],
            ],
        ]);
        if ($tenants === 'separate') {
            $app->bind('coatcheck.tenant', fn () => $this->tenant);
        }
        return tap($app)->register(RedisServiceProvider::class);
    }

    /** Clones the application and its configuration, as Octane does for each request. */
    private static function createSandbox(Application $worker): Application
    {
        $sandbox = clone $worker;
        $sandbox->instance('config', clone $worker->make('config'));
        $sandbox->instance('request', Request::create('/'));
        $sandbox->make(StartSession::class);
        return $sandbox;
    }

    private static function switchDatabase(Application $app, ?string $tenant): void
    {
        $config = $app->make('config');
        $config->set('database.connections.tenant', $tenant === null ? null : ['host' => 'primary', 'database' => "tenant$tenant"]);
        $config->set('database.default', $tenant === null ? 'central' : 'tenant');
    }

    /** @return list<int|bool> results that differ if an earlier visit used the same keys */
    private function recordVisit(Application $app): array
    {
        return self::serveUnblocked($app, self::ID, static fn (Store $session) => [
            $session->increment('visits'),
            $app->make('cache')->increment('visits'),
            $app->make('cache')->store('own')->increment('visits'),
            $app->make('cache')->tags('tag')->increment('visits'),
            $app->make(RateLimiter::class)->hit('hits'),
            $app->make('cache')->lock('job', 60)->get(),
        ]);
    }
}
