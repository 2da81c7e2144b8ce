<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\Laravel\ClientRegistry;
use Coatcheck\Laravel\CoatcheckServiceProvider;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\RefusedException;
use Illuminate\Cache\Events\CacheHit;
use Illuminate\Console\Application as Artisan;
use Illuminate\Contracts\Foundation\MaintenanceMode;
use Illuminate\Filesystem\Filesystem;
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Console\AboutCommand;
use Illuminate\Foundation\FileBasedMaintenanceMode;
use Illuminate\Foundation\PackageManifest;
use Illuminate\Support\Composer;
use Illuminate\Support\ServiceProvider;
use Symfony\Component\Console\Tester\CommandTester;

/**
 * Tests driver registration and the Artisan commands.
 */
final class ProviderTest extends LaravelTestCase
{
    public function testClientInterfaceResolvesToDefaultClient(): void
    {
        self::assertSame($this->app->make(ClientRegistry::class)->get(), $this->app->make(ClientInterface::class));
    }

    public function testSessionPrefixDoesNotDependOnDirectories(): void
    {
        $id = bin2hex(random_bytes(20));
        $visit = function (string $release, ?string $prefix, string $cachePrefix) use ($id): string {
            $app = $this->createApplication([
                'session.files' => "/srv/$release/sessions",
                'cache.prefix' => $cachePrefix,
                'coatcheck.session' => ['prefix' => $prefix],
            ]);
            $app->setBasePath("/srv/$release");
            $handler = $app->make('session')->driver()->getHandler();
            $previous = $handler->read($id);
            $handler->write($id, $release);
            return $previous;
        };
        self::assertSame('', $visit('1', null, 'shop'));
        self::assertSame('1', $visit('2', null, 'shop'));
        self::assertSame('2', $visit('3', '', 'shop'));
        self::assertSame('', $visit('4', null, 'blog'));
        self::assertSame('', $visit('5', 'shared', 'shop'));
        self::assertSame('5', $visit('6', 'shared', 'blog'));
    }

    public function testProviderIsAutoDiscovered(): void
    {
        $base = getenv('COATCHECK_TEST_DIR') . '/discovery';
        mkdir("$base/vendor/composer", 0777, true);
        $package = json_decode((string) file_get_contents(__DIR__ . '/../composer.json'), true);
        file_put_contents("$base/vendor/composer/installed.json", json_encode(['packages' => [$package]]));
        file_put_contents("$base/composer.json", '{}');
        $manifest = new PackageManifest(new Filesystem(), $base, "$base/packages.php");
        self::assertSame([CoatcheckServiceProvider::class], $manifest->providers());
    }

    public function testDefaultStoreExistsAndPrefixAndDsnCanBeOverridden(): void
    {
        self::assertSame($this->prefix, $this->app->make('cache')->store()->getStore()->getPrefix());
        $daemon = Daemon::start();
        $app = $this->createApplication(['cache.stores' => [
            'coatcheck' => ['driver' => 'coatcheck', 'prefix' => 'mine'],
            'second' => ['driver' => 'coatcheck', 'prefix' => 'second', 'dsn' => "coatcheck://$daemon->socket?timeout=1"],
        ]]);
        self::assertSame('mine', $app->make('cache')->store('coatcheck')->getStore()->getPrefix());
        $second = $app->make('cache')->store('second');
        $second->put('k', 'v', 60);
        self::assertSame('second', $second->getStore()->getPrefix());
        self::assertSame(1, $second->getStore()->client()->status()['values']);
    }

    public function testCacheEventsAreFired(): void
    {
        $hits = [];
        $this->app->make('events')->listen(CacheHit::class, function (CacheHit $hit) use (&$hits): void {
            $hits[] = [$hit->key, $hit->value];
        });
        $this->app->make('cache')->forgetDriver('coatcheck');
        $this->cache()->put('k', 'v', 60);
        $this->cache()->get('k');
        $this->cache()->tags('t')->put('k', 'tagged', 60);
        $this->cache()->tags('t')->get('k');
        self::assertSame([['k', 'v'], ['k', 'tagged']], $hits);
    }

    public function testConfigurationIsPublishable(): void
    {
        $paths = ServiceProvider::pathsToPublish(CoatcheckServiceProvider::class, 'coatcheck-config');
        self::assertCount(1, $paths);
        self::assertSame($this->app->configPath('coatcheck.php'), array_values($paths)[0]);
        $published = require array_keys($paths)[0];
        self::assertNull($published['dsn']);
        self::assertSame(
            ['prefix', 'guard', 'label_key', 'locking', 'merge', 'merge_keys', 'lock_lease', 'lock_wait', 'lock_failure', 'read_only'],
            array_keys($published['session']),
        );
    }

    public function testStatusReportsDaemonStatistics(): void
    {
        [$code, $output] = $this->artisan('coatcheck:status');
        self::assertSame(0, $code);
        self::assertMatchesRegularExpression('/\| version +\| \S+/', $output);
        self::assertMatchesRegularExpression('/\| locks +\| \d+/', $output);
        self::assertMatchesRegularExpression("/\| session_prefix +\| $this->prefix /", $output);
        [$code, $json] = $this->artisan('coatcheck:status', ['--json' => true]);
        self::assertSame(0, $code);
        self::assertArrayHasKey('uptime_ms', json_decode($json, true));
    }

    public function testStatusFailsIfPagesWouldBeRefused(): void
    {
        $causes = [
            'COATCHECK_PREFIX is not set' => ['coatcheck.prefix' => null],
            'has tenants' => ['multitenancy.current_tenant_container_key' => 'currentTenant'],
            'nothing names them' => ['coatcheck.tenants' => 'cache'],
        ];
        foreach ($causes as $cause => $config) {
            $this->app = $this->createApplication($config);
            [$code, $output] = $this->artisan('coatcheck:status');
            self::assertSame([1, true], [$code, str_contains($output, $cause)], $output);
        }
    }

    public function testStatusSaysThatItsPrefixIsNotTheTenants(): void
    {
        self::assertStringNotContainsString('tenant', $this->artisan('coatcheck:status')[1]);
        $this->app = $this->createApplication(['coatcheck.tenants' => 'separate', 'multitenancy.current_tenant_container_key' => 'currentTenant']);
        $this->app->make('config')->set('session.driver', 'file');
        [$code, $output] = $this->artisan('coatcheck:status');
        self::assertSame(0, $code);
        self::assertStringContainsString("Each tenant's sessions have a longer prefix", $output);
        self::assertStringContainsString('An import cannot move them', $output);
        self::assertStringNotContainsString('or coatcheck import', $output);
    }

    public function testStatusFailsForAUserThatIsDeniedValues(): void
    {
        $transport = $this->createStub(TransportInterface::class);
        $transport->method('call')->willReturnCallback(fn (string $method, array $params) => str_starts_with($method, 'kv.')
            ? throw ExceptionFactory::create(RefusedException::class, 'set site_user', ['reason' => 'not_site_user'])
            : $this->client()->call($method, $params));
        $this->app->make(ClientRegistry::class)->useFake(new Client($transport));
        self::assertSame([1, "set site_user\n"], $this->artisan('coatcheck:status'));
    }

    public function testStatusShowsLockingMode(): void
    {
        $modes = [
            [[], 'off'], [['locking' => null], 'off'], [['locking' => ''], 'off'], [['locking' => true], 'on'], [['locking' => 'merge'], 'merge'],
        ];
        foreach ($modes as [$published, $mode]) {
            $this->app = $this->createApplication();
            $this->app->make('config')->set('coatcheck.session', $published);
            self::assertMatchesRegularExpression("/\| session_locking +\| $mode /", $this->artisan('coatcheck:status')[1]);
        }
    }

    public function testStatusWarnsAboutOtherDrivers(): void
    {
        self::assertStringNotContainsString('The default', $this->artisan('coatcheck:status')[1]);
        $this->app->make('config')->set(['cache.default' => 'file', 'cache.stores.file' => ['driver' => 'file']]);
        [$code, $output] = $this->artisan('coatcheck:status');
        self::assertSame(0, $code);
        self::assertMatchesRegularExpression('/\| cache +\| file/', $output);
        $variable = version_compare($this->app->version(), '11.0', '<') ? 'CACHE_DRIVER' : 'CACHE_STORE';
        self::assertStringContainsString("set $variable=coatcheck", $output);

        $this->app->make('config')->set('session.driver', 'file');
        $output = $this->artisan('coatcheck:status')[1];
        self::assertMatchesRegularExpression('/logs every user out.*migrate the sessions first.*On a new one, set SESSION_DRIVER=/s', $output);
    }

    public function testLocksListsHoldersWithoutSecrets(): void
    {
        $lock = $this->cache()->lock('nightly-report', 60);
        $lock->get();
        $handler = $this->handler();
        $id = bin2hex(random_bytes(20));
        $handler->read($id);
        [$code, $output] = $this->artisan('coatcheck:locks');
        self::assertSame(0, $code);
        self::assertStringContainsString('nightly-report', $output);
        self::assertStringContainsString("laravel:$this->prefix", $output);
        self::assertStringContainsString('pid ' . getmypid(), $output);
        self::assertStringContainsString(SessionHandle::of($id), $output);
        self::assertStringNotContainsString($id, $output);
        self::assertStringNotContainsString($lock->owner(), $output);
        [, $json] = $this->artisan('coatcheck:locks', ['--json' => true, '--limit' => '1']);
        self::assertCount(1, json_decode($json, true));
    }

    public function testLocksReportsEmptyList(): void
    {
        $daemon = Daemon::start();
        [$code, $output] = $this->artisan('coatcheck:locks', ['--dsn' => $daemon->socket]);
        self::assertSame(0, $code);
        self::assertStringContainsString('No locks are held.', $output);
    }

    public function testCommandsReportUnreachableSocket(): void
    {
        foreach (['coatcheck:status', 'coatcheck:locks'] as $command) {
            [$code, $output] = $this->artisan($command, ['--dsn' => '/nonexistent/coatcheck.sock']);
            self::assertSame(1, $code);
            self::assertStringContainsString('/nonexistent/coatcheck.sock', $output);
        }
    }

    public function testAboutIdentifiesDriversAndDaemon(): void
    {
        if (!class_exists(AboutCommand::class)) {
            self::markTestSkipped('Laravel 9.21 added the command.');
        }
        $about = static function (Application $app): array {
            $app->instance('env', 'testing');
            $app->instance(MaintenanceMode::class, new FileBasedMaintenanceMode());
            $app->make('config')->set(['app.url' => 'http://shop', 'view.compiled' => '/nonexistent']);
            $command = new AboutCommand(new Composer(new Filesystem()));
            $command->setLaravel($app);
            ($tester = new CommandTester($command))->execute(['--json' => true]);
            return json_decode($tester->getDisplay(), true, flags: JSON_THROW_ON_ERROR);
        };
        $sections = $about($this->app);
        self::assertSame(['coatcheck', 'coatcheck'], [$sections['drivers']['cache'], $sections['drivers']['session']]);
        self::assertSame($this->app->make(ClientInterface::class)->status()['version'], $sections['coatcheck']['daemon']);

        $sections = $about($this->createApplication(['coatcheck.dsn' => '/nonexistent/coatcheck.sock']));
        self::assertStringContainsString('/nonexistent/coatcheck.sock', $sections['coatcheck']['daemon']);
    }

    /**
     * @param array<string, mixed> $arguments
     * @return array{int, string} exit code and output
     */
    private function artisan(string $name, array $arguments = []): array
    {
        $tester = new CommandTester((new Artisan($this->app, $this->app->make('events'), 'test'))->find($name));
        return [$tester->execute($arguments), $tester->getDisplay()];
    }
}
