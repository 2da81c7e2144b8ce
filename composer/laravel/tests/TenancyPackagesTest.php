<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\Laravel\Tests\Support\Site;
use Coatcheck\Laravel\Tests\Support\TenancyPackage;
use Coatcheck\Laravel\Tests\Support\UniqueJob;
use Illuminate\Bus\UniqueLock;
use Illuminate\Cache\CacheManager;
use Illuminate\Console\Scheduling\CacheSchedulingMutex;
use Illuminate\Console\Scheduling\Event;
use Illuminate\Console\Scheduling\EventMutex;
use Illuminate\Console\Scheduling\Schedule;
use Illuminate\Database\ConnectionResolver;
use Illuminate\Database\Eloquent\Model;
use Illuminate\Database\SQLiteConnection;
use Illuminate\Queue\Events\JobProcessed;
use Illuminate\Queue\Events\JobProcessing;
use Illuminate\Queue\Jobs\SyncJob;
use Illuminate\Queue\Queue;
use Illuminate\Queue\QueueServiceProvider;
use Illuminate\Session\Store;
use PHPUnit\Framework\Attributes\DataProvider;

final class TenancyPackagesTest extends LaravelTestCase
{
    private const ID = 'tenancy000000000000000000000000000000000';
    private const FIRST_VISIT = [1, 1, 1, true];
    private const SECOND_VISIT = [2, 2, 2, false];

    protected ?bool $locking = null;
    private TenancyPackage $package;
    private Model $acme;
    private Model $zeta;

    protected function setUp(): void
    {
        parent::setUp();
        $this->acme = TenancyPackage::createTenant('acme');
        $this->zeta = TenancyPackage::createTenant('zeta');
    }

    protected function tearDown(): void
    {
        Queue::createPayloadUsing(null);
        Model::unsetConnectionResolver();
        parent::tearDown();
    }

    /** @return iterable<string, array{string}> */
    public static function provideVariants(): iterable
    {
        foreach (array_keys(TenancyPackage::VARIANTS) as $variant) {
            yield $variant => [$variant];
        }
    }

    /** @dataProvider provideVariants */
    #[DataProvider('provideVariants')]
    public function testTenantsStayApartAndASuccessorStartsEmpty(string $variant): void
    {
        $visit = fn (?Model $tenant) => $this->boot($variant, $tenant)->recordVisit();
        self::assertSame(array_fill(0, 3, self::FIRST_VISIT), array_map($visit, [$this->acme, $this->zeta, null]));
        self::assertSame(self::SECOND_VISIT, $visit(TenancyPackage::createTenant('acme', database: 'moved')));
        foreach (['2021-01-01 00:00:00', '2999-01-01 00:00:00'] as $createdAt) {
            $successor = TenancyPackage::createTenant('acme', $createdAt);
            self::assertSame([self::FIRST_VISIT, self::SECOND_VISIT], [$visit($successor), $visit($successor)]);
        }
        self::assertSame([self::SECOND_VISIT, self::SECOND_VISIT], [$visit($this->zeta), $visit(null)]);
    }

    /** @dataProvider provideVariants */
    #[DataProvider('provideVariants')]
    public function testBackfilledTenantStaysTheSame(string $variant): void
    {
        $visit = fn (string $key, ?string $createdAt) => $this->boot($variant, TenancyPackage::createTenant($key, $createdAt))->recordVisit();
        foreach (['acme' => '2020-01-01 00:00:00', 'zeta' => null] as $key => $createdAt) {
            self::assertSame([self::FIRST_VISIT, self::SECOND_VISIT], [$visit($key, $createdAt), $visit($key, '2015-01-01 00:00:00')]);
            self::assertSame([3, 3, 3, false], $visit($key, $createdAt));
        }
        self::assertSame([], $this->log->lines);
    }

    public function testSuccessorIsLoggedAndARestoredDateGetsItsNamesBack(): void
    {
        $visit = fn (string $year) => $this->boot('spatie', TenancyPackage::createTenant('acme', "$year-01-01 00:00:00"))->recordVisit();
        self::assertSame([self::FIRST_VISIT, self::FIRST_VISIT, self::SECOND_VISIT], array_map($visit, ['2020', '2021', '2020']));
        self::assertCount(1, preg_grep('/warning.*tenant "acme".*created_at/', $this->log->lines));
        self::assertSame(self::SECOND_VISIT, $visit('2015'), 'a backfilled successor stays out of the deleted tenant');
    }

    public function testFutureDateDoesNotAdmitASuccessor(): void
    {
        $visit = fn (string $createdAt) => $this->boot('spatie', TenancyPackage::createTenant('acme', $createdAt))->recordVisit();
        self::assertSame([self::FIRST_VISIT, self::FIRST_VISIT], [$visit('2999-01-01 00:00:00'), $visit(date('Y-m-d H:i:s', time() + 1))]);
    }

    public function testEditOfTheModelIsFollowed(): void
    {
        $this->boot('spatie', $this->acme)->recordVisit();
        $this->saveWithDate($this->acme, '2021-01-01 00:00:00');
        self::assertSame(self::SECOND_VISIT, $this->boot('spatie', $this->acme)->recordVisit());
    }

    public function testEditBeforeTheFirstRequestKeepsTheFormerName(): void
    {
        $this->boot('spatie', TenancyPackage::createTenant('zeta'))->recordVisit();
        $this->saveWithDate($this->acme, date('Y-m-d H:i:s', time() + 60));
        self::assertStringEndsWith('|db_acme', $this->boot('spatie', $this->acme)->store()->valuesBucket());
    }

    public function testSuccessorWithAnEarlierDateStartsEmpty(): void
    {
        $this->connectDatabase();
        $this->boot('spatie', $this->acme)->recordVisit();
        $imported = $this->acme->newInstance()->forceFill(['id' => 'acme', 'database' => 'db_acme']);
        $this->saveWithDate($imported, '2015-01-01 00:00:00');
        $backdated = TenancyPackage::createTenant('acme', '2022-01-01 00:00:00');
        foreach ([self::FIRST_VISIT, self::SECOND_VISIT] as $expected) {
            self::assertSame($expected, $this->boot('spatie', TenancyPackage::createTenant('acme', '2015-01-01 00:00:00'))->recordVisit());
        }
        $this->saveWithDate($backdated, '2010-01-01 00:00:00');
        self::assertSame(self::FIRST_VISIT, $this->boot('spatie', $backdated)->recordVisit());
    }

    public function testDuplicateInsertBeforeTheFirstRequestKeepsTheFormerName(): void
    {
        $this->connectDatabase()->table('tenants')->insert(['id' => 'acme']);
        $this->boot('spatie', TenancyPackage::createTenant('zeta'))->recordVisit();
        $this->saveWithDate($this->acme->newInstance()->forceFill(['id' => 'acme']), '2020-01-01 00:00:00');
        self::assertStringEndsWith('|db_acme', $this->boot('spatie', $this->acme)->store()->valuesBucket());
    }

    public function testOtherModelWithATenantsKeyIsNoSuccessor(): void
    {
        $this->connectDatabase();
        $this->boot('spatie', $this->acme)->recordVisit();
        $this->saveWithDate($this->acme->newInstance()->setTable('users')->forceFill(['id' => 'acme']), '2015-01-01 00:00:00');
        self::assertSame(self::SECOND_VISIT, $this->boot('spatie', TenancyPackage::createTenant('acme', '2015-01-01 00:00:00'))->recordVisit());
    }

    /** @dataProvider provideVariants */
    #[DataProvider('provideVariants')]
    public function testEverythingIsRefusedUntilTheSettingIsGiven(string $variant): void
    {
        $this->boot($variant, null, null);
        foreach ([$this->app->make('session')->start(...), fn () => $this->package->cache()->get('key')] as $use) {
            self::assertStringContainsString('has tenants', Thrown::by($use, InvalidArgumentException::class)->getMessage());
        }
    }

    public function testSessionsAndCacheCanBeSeparateAlone(): void
    {
        foreach (['sessions' => [1, 2, 2, false], 'cache' => [2, 1, 1, true], 'shared' => self::SECOND_VISIT] as $setting => $expected) {
            $this->prefix .= $setting;
            $variant = $setting === 'cache' ? 'spatie' : "spatie, the landlord's users";
            $this->boot($variant, $this->acme, $setting)->recordVisit();
            self::assertSame($expected, $this->boot($variant, $this->zeta, $setting)->recordVisit(), $setting);
        }
    }

    /** @return iterable<string, array{string, string, string}> what release 0.2 appended to the application's prefix, for sessions and values */
    public static function provideFormerNames(): iterable
    {
        yield ['stancl 3', 'c_|db_acme', 'c_|db_acme'];
        yield ['stancl 4', 'c_|db_acme|c_tenant_acme_', 'c_tenant_acme_|db_acme'];
        yield ['stancl 4, one database', 'c_|c_tenant_acme_', 'c_tenant_acme_'];
        yield ['spatie', 'tenant_id_acme|db_acme', 'tenant_id_acme|db_acme'];
        yield ['spatie, one database', 'tenant_id_acme', 'tenant_id_acme'];
    }

    /** @dataProvider provideFormerNames */
    #[DataProvider('provideFormerNames')]
    public function testTenantKeepsItsFormerNamesEvenIfItsSwitchUsesTheDrivers(string $variant, string $sessions, string $values): void
    {
        $this->boot($variant, null);
        $this->package->afterStep = fn () => [$this->cache()->get('settings'), $this->app->make('session')->getHandler()];
        $this->package->switchTo($this->acme);
        self::assertSame("laravel:$this->prefix:$sessions", $this->app->make('session')->getHandler()->prefix());
        self::assertSame(array_fill(0, 2, "laravel:$this->prefix:$values"), [$this->store()->valuesBucket(), $this->store()->locksBucket()]);

        $this->app->make('config')->set('database.default', 'reports'); // DB::usingConnection()
        self::assertSame("laravel:$this->prefix:$values", $this->store()->locksBucket());
    }

    public function testSuccessorOfATenantThatWasNeverServedGetsNoFormerName(): void
    {
        $this->client()->bucket("laravel:$this->prefix:c_|db_acme")->set('visits', '5');
        $this->boot('stancl 3', TenancyPackage::createTenant('acme', '2999-01-01 00:00:00'));
        self::assertNull($this->cache()->get('visits'));
    }

    public function testTenantsThatSharedAFormerNameBothLoseIt(): void
    {
        $shard = static fn (string $key) => TenancyPackage::createTenant($key, database: 'shard');
        $this->client()->bucket("laravel:$this->prefix:c_|shard")->set('mixed', '1');
        $read = fn (string $key) => $this->boot('stancl 3', $shard($key))->cache()->get('mixed');
        self::assertSame([1, null, null], array_map($read, ['acme', 'zeta', 'acme']));
    }

    public function testConstantPrefixIsNotMistakenForATenants(): void
    {
        foreach ([self::FIRST_VISIT, self::SECOND_VISIT] as $expected) {
            foreach ([null, TenancyPackage::createTenant('2'), $this->acme] as $tenant) {
                $this->boot("spatie, the landlord's users", null)->app->make('config')->set('cache.prefix', 'v2_');
                $this->package->switchTo($tenant);
                self::assertSame($expected, $this->recordVisit());
            }
        }
    }

    public function testTaggedLockHasOneHolderEvenIfTheFormerReleaseHasTakenIt(): void
    {
        $this->boot('stancl 3', null)->cache()->lock('old', 60, 'owner')->get();
        $this->awaitHeldMs('old', 5);
        $this->package->switchTo($this->acme);
        $tagged = $this->package->cache();
        self::assertSame([true, false], [$tagged->lock('new', 60)->get(), $this->cache()->lock('new', 60)->get()]);
        self::assertSame([false, true], [$tagged->lock('old', 60)->get(), $tagged->restoreLock('old', 'owner')->release()]);
    }

    /** @dataProvider provideVariants */
    #[DataProvider('provideVariants')]
    public function testOnlyTheCentralFlushCoversAllTenants(string $variant): void
    {
        $each = fn (\Closure $use) => array_map(fn (?Model $tenant) => $use($this->boot($variant, $tenant)->package->cache()), [$this->acme, $this->zeta, null]);
        $each(static fn ($cache) => $cache->put('key', 1, 600));
        $this->boot($variant, $this->acme)->cache()->flush();
        self::assertSame([null, 1, 1], $each(static fn ($cache) => $cache->get('key')));
        $this->boot($variant, null)->cache()->flush();
        self::assertSame([null, null, null], $each(static fn ($cache) => $cache->get('key')));
    }

    public function testCentralFlushCoversAPrefixThatOnlyTheFormerReleaseHasUsed(): void
    {
        $this->client()->bucket("laravel:$this->prefix:tenant_id_acme|db_acme")->set('key', '1');
        $this->boot('spatie', null)->cache()->flush();
        self::assertNull($this->boot('spatie', $this->acme)->cache()->get('key'));
    }

    public function testSignalsGlobalCacheAndStanclsTagStayShared(): void
    {
        $this->boot('stancl 3', null)->app->bind('globalCache', fn () => new CacheManager($this->app));
        $shared = ['illuminate:queue:restart' => 1, 'illuminate:foundation:down' => 1, '_tenancy_resolver:domain' => 1];
        $this->cache()->putMany($shared + ['global' => 1], 60);
        $this->cache()->tags('tenant-settings')->put('key', 'central');

        $this->package->switchTo($this->acme);
        self::assertSame($shared + ['global' => null], $this->cache()->many([...array_keys($shared), 'global']));
        self::assertSame(1, $this->app->make('globalCache')->get('global'));
        self::assertNull($this->cache()->tags('tenant-settings')->get('key'));
        $this->package->cache()->put('key', 'tagged');
        $this->cache()->forever('illuminate:queue:restart', 2);

        $this->package->switchTo(null);
        self::assertSame(['tagged', 2], [$this->cache()->tags('tenantacme')->get('key'), $this->cache()->get('illuminate:queue:restart')]);
    }

    /** @dataProvider provideVariants */
    #[DataProvider('provideVariants')]
    public function testLandlordsJobReleasesTheLocksOfItsDispatcher(string $variant): void
    {
        $job = new UniqueJob('report');
        $acquire = fn () => [(new UniqueLock($this->cache()))->acquire($job), $this->package->cache()->lock('import', 60, 'owner')->get()];
        $this->boot($variant, $this->acme);
        self::assertSame([true, true], $acquire());
        $payload = (fn () => $this->createPayload('Job', null))->call($this->app->make('queue')->connection('sync'));

        $this->boot($variant, null);
        self::assertSame([true, true], $acquire());
        $this->runJob($payload, $job);
        self::assertSame([false, false], $acquire(), "the landlord's own locks stay");
        $this->boot($variant, $this->acme);
        self::assertSame([true, true], $acquire());
    }

    public function testJobOfTheFormerReleaseReleasesItsLocksAsBefore(): void
    {
        $job = new UniqueJob('report');
        $acquire = fn () => [(new UniqueLock($this->cache()))->acquire($job), $this->cache()->lock('import', 60, 'owner')->get()];
        $this->boot("spatie, the landlord's users", null);
        $acquire(); // where 0.2 took them, for any tenant
        $this->package->switchTo($this->acme);
        $this->runJob('{"job":"Job"}', $job);
        $this->package->switchTo(null);
        self::assertSame([true, true], $acquire());
    }

    public function testMutexesBelongToTheSchedulerAndNotToItsTasks(): void
    {
        foreach ([null, $this->acme] as $tenant) {
            $this->boot('spatie', $tenant)->app->make(Schedule::class);
            $mutex = $this->app->make(EventMutex::class);
            $event = new Event($mutex, 'report');
            $isFirstServer = fn () => (bool) (new CacheSchedulingMutex($this->app->make('cache')))->create($event, new \DateTime('2020-01-01'));
            self::assertSame([true, true], [$mutex->create($event), $isFirstServer()]);
            $this->package->switchTo($this->zeta); // and the task throws
            if ($tenant === null) {
                self::assertSame([true, false], [$mutex->exists($event), $isFirstServer()]);
            }
            $mutex->forget($event);
            $this->package->switchTo($tenant);
            self::assertTrue($mutex->create($event), 'it is now held, which must not stop the next scheduler');
        }
    }

    /** @dataProvider provideVariants */
    #[DataProvider('provideVariants')]
    public function testUserSessionsAreThoseOfTheCurrentTenant(string $variant): void
    {
        $serve = fn (?Model $tenant, \Closure $action) => (new Site($this->boot($variant, $tenant)->app))->handle(self::ID, $action);
        foreach ([null, $this->acme] as $tenant) {
            $serve($tenant, static fn (Store $session) => $session->put('login_web_' . sha1('guard'), 7));
        }
        $serve(null, function (Store $session): void {
            $this->package->switchTo($this->acme);
            self::assertSame(1, $session->getHandler()->userSessions(7)->endOthers());
            $this->package->switchTo(null);
            self::assertCount(1, $session->getHandler()->userSessions(7)->list());
        });
    }

    private function boot(string $variant, ?Model $tenant, ?string $setting = 'separate'): self
    {
        $this->app = $this->createApplication(TenancyPackage::configure($variant) + [
            'coatcheck.tenants' => $setting,
            'coatcheck.prefix' => $this->prefix,
            'coatcheck.session' => [],
            'cache.prefix' => 'c_',
            'queue.connections.sync.driver' => 'sync',
            'database' => ['default' => 'central', 'connections' => ['central' => ['database' => 'shop'], 'reports' => ['database' => 'reports']]],
        ]);
        $this->app->register(QueueServiceProvider::class);
        $this->package = new TenancyPackage($this->app, $variant);
        $this->package->switchTo($tenant);
        return $this;
    }

    private function connectDatabase(): SQLiteConnection
    {
        TestEnvironment::requirePhpExtensions('pdo_sqlite');
        $connection = new SQLiteConnection(new \PDO('sqlite::memory:'));
        $connection->unprepared('CREATE TABLE tenants (id PRIMARY KEY); CREATE TABLE users (id PRIMARY KEY)');
        $resolver = new ConnectionResolver(['central' => $connection]);
        $resolver->setDefaultConnection('central');
        Model::setConnectionResolver($resolver);
        return $connection;
    }

    private function saveWithDate(Model $model, string $createdAt): void
    {
        $model->setRawAttributes(['created_at' => $createdAt] + $model->getAttributes())->setDateFormat('Y-m-d H:i:s');
        self::assertNull($this->boot('spatie', null)->app->make('events')->until('eloquent.saving: ' . $model::class, $model));
    }

    /** @return list<int|bool> results that differ if an earlier visit used the same keys */
    private function recordVisit(): array
    {
        (new Site($this->app))->handle(self::ID, static function (Store $session) use (&$visits): void {
            $visits = $session->increment('visits');
        });
        $cache = $this->package->cache();
        return [$visits, $cache->increment('visits'), $this->cache()->increment('untagged'), $cache->lock('job', 60)->get()];
    }

    private function runJob(string $payload, UniqueJob $command): void
    {
        $job = new SyncJob($this->app, $payload, 'sync', 'default');
        $this->app->make('events')->dispatch(new JobProcessing('sync', $job));
        $this->cache()->lock(method_exists(UniqueLock::class, 'getKey') && (new \ReflectionMethod(UniqueLock::class, 'getKey'))->isPublic()
            ? UniqueLock::getKey($command)
            : 'laravel_unique_job:' . UniqueJob::class . $command->uniqueId)->forceRelease();
        self::assertTrue($this->package->cache()->restoreLock('import', 'owner')->release());
        $this->app->make('events')->dispatch(new JobProcessed('sync', $job));
    }

    private function awaitHeldMs(string $name, int $minimum): void
    {
        $findHeldMs = fn () => $this->client()->lockInfo($name, '', $this->store()->locksBucket())['holders'][0]['held_ms'];
        Daemon::eventually('the lock is older than the upgrade', static fn () => $findHeldMs() >= $minimum);
    }
}
