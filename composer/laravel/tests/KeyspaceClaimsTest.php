<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\ConnectionException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Keyspace\KeyspaceClaims;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\RefusedException;
use Illuminate\Console\Application as Artisan;
use Illuminate\Foundation\Application;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\Store;
use Symfony\Component\Console\Tester\CommandTester;

/** Tests that a copy of a site, which has inherited its .env, is kept out of the live site's keyspaces. */
final class KeyspaceClaimsTest extends LaravelTestCase
{
    protected ?bool $locking = null;

    public function testOtherEnvironmentIsRefusedWhateverItsDatabase(): void
    {
        foreach (['COATCHECK_PREFIX' => null, 'COATCHECK_SESSION_PREFIX' => $this->prefix] as $setting => $namespace) {
            $config = ['coatcheck.session' => ['prefix' => $namespace]];
            $live = $this->deploy('production', 'shop', $config);
            $this->useDrivers($live);
            $live->make('cache')->flush();

            $copy = $this->deploy('staging', 'shop', $config);
            $sessions = $copy->make('session');
            $uses = [$sessions->start(...), $sessions->invalidate(...), static fn () => $sessions->getHandler()->userSessions(7)];
            foreach ($uses as $use) {
                self::assertStringContainsString("its own $setting.", Thrown::by($use, InvalidArgumentException::class)->getMessage());
            }
            $cache = $copy->make('cache');
            foreach ([static fn () => $cache->get('key'), $cache->flush(...), static fn () => $cache->lock('job')] as $use) {
                self::assertStringContainsString('its own COATCHECK_PREFIX.', Thrown::by($use, InvalidArgumentException::class)->getMessage());
            }
        }
    }

    public function testRefusalNamesTheEnvironment(): void
    {
        $this->useDrivers($this->deploy('Production', 'shop'));
        $message = Thrown::by(fn () => $this->useDrivers($this->deploy('staging', 'shop')), InvalidArgumentException::class)->getMessage();
        self::assertStringContainsString('the environment is "staging", but a production site uses the ', $message);
        self::assertStringNotContainsString('database', $message);
        $this->useDrivers($this->deploy('PRODUCTION', 'shop'));
        $this->useDrivers($this->deploy('worker', 'shop', ['coatcheck.env' => 'Production ']));
    }

    public function testOtherCopiesRun(): void
    {
        $this->useDrivers($this->deploy('local', 'first')); // records nothing
        $this->useDrivers($this->deploy('production', 'shop'));
        $this->useDrivers($this->deploy('testing', 'test'));
        $this->useDrivers($this->deploy('worker', 'shop', ['coatcheck.env' => 'production']));
        $this->useDrivers($this->deploy('staging', 'shop_copy', ['coatcheck.prefix' => 'staging']));
        $trial = ['coatcheck.migration.stage' => 'trial', 'session.driver' => 'file', 'session.files' => getenv('COATCHECK_TEST_DIR')];
        self::assertTrue($this->deploy('staging', 'shop_copy', $trial)->make('session')->start());
        self::assertSame([], $this->log->lines);
    }

    public function testStrayCommandDoesNotStopASiteOfAnotherEnvironment(): void
    {
        $this->useDrivers($this->deploy('production', 'forge', isPage: false));
        $this->useDrivers($this->deploy('prod', 'shop'));
        self::assertSame([], $this->log->lines);
    }

    public function testRecordOfTheFormerReleaseRefusesOnlyAnotherDatabase(): void
    {
        $this->client()->bucket('laravel-applications')->set(sha1("cache keyspace \"$this->prefix\""), 'shop', 600);
        Thrown::by(fn () => $this->deploy('staging', 'copy')->make('cache')->get('key'), InvalidArgumentException::class);
        $this->useDrivers($this->deploy('prod', 'shop'));
    }

    public function testStatusFailsUntilTheCommandInItsErrorHasDroppedTheClaim(): void
    {
        $this->useDrivers($this->deploy('production', 'shop'));
        $run = function (string $command, array $arguments = []): array {
            $app = $this->deploy('staging', 'copy', isPage: false);
            $tester = new CommandTester((new Artisan($app, $app->make('events'), 'test'))->find($command));
            return [$tester->execute($arguments), $tester->getDisplay()];
        };
        [$code, $output] = $run('coatcheck:status', ['--json' => true]);
        self::assertSame([1, 1], [$code, preg_match('/php artisan (\S+)/', $output, $advice)]);
        self::assertSame([0, 0], [$run($advice[1])[0], $run('coatcheck:status')[0]]);
        $this->useDrivers($this->deploy('staging', 'copy'));
    }

    public function testCheckIsRememberedWithoutTheStorageDirectory(): void
    {
        $serve = fn () => $this->deploy('production', 'shop')->useStoragePath("/nonexistent/$this->prefix")->make('cache')->get('key');
        $before = glob(sys_get_temp_dir() . '/coatcheck-' . str_repeat('?', 32));
        $serve();
        $claim = sha1("claim:cache keyspace \"$this->prefix\"");
        self::assertSame(1, $this->client()->bucket('laravel-applications')->del($claim));
        $serve();
        array_map(unlink(...), array_diff(glob(sys_get_temp_dir() . '/coatcheck-' . str_repeat('?', 32)), $before));
        self::assertSame(0, $this->client()->bucket('laravel-applications')->exists($claim));
    }

    public function testProductionIsNeverRefusedAndLogsOnce(): void
    {
        $this->deploy('production', 'blue')->make('cache')->get('key');
        foreach (['host1', 'host2'] as $host) {
            $this->deploy('production', 'green', host: $host)->make('cache')->get('key');
        }
        self::assertCount(1, $this->log->lines);
        self::assertMatchesRegularExpression('/error.*"blue".*"green".*COATCHECK_PREFIX/', $this->log->lines[0]);
    }

    public function testRecordIsCheckedOnceAMinuteAndWrittenWhenHalfExpired(): void
    {
        $records = $this->client()->bucket('laravel-applications');
        $key = sha1("claim:$this->prefix");
        $check = fn () => $this->deploy('production', 'shop')->make(KeyspaceClaims::class)->check($this->client(), $this->prefix);
        $letAMinutePass = fn () => array_map(static fn (string $marker) => touch($marker, time() - 60), glob($this->findStorage('host') . '/*/*/*'));
        $check();

        $records->expire($key, 86_400);
        $check();
        self::assertLessThanOrEqual(86_400, $records->ttl($key), 'within the minute');
        $letAMinutePass();
        $check();
        self::assertGreaterThan(6 * 86_400, $records->ttl($key), 'half expired');

        $records->expire($key, 4 * 86_400);
        $letAMinutePass();
        $check();
        self::assertLessThanOrEqual(4 * 86_400, $records->ttl($key), 'less than half expired');
    }

    public function testCheckIsSkippedIfTheDaemonFailsOrRefusesValues(): void
    {
        // An outage must not leave the copy unchecked for a minute.
        foreach ([ConnectionException::class => 2, RefusedException::class => 1] as $class => $expectedAttempts) {
            $attempts = 0;
            $transport = $this->createStub(TransportInterface::class);
            $transport->method(self::anything())->willReturnCallback(static function () use ($class, &$attempts): never {
                $attempts++;
                throw ExceptionFactory::create($class, 'failed');
            });
            foreach ([1, 2] as $request) {
                $this->deploy('staging', 'shop')->make(KeyspaceClaims::class)->check(new Client($transport), $class);
            }
            self::assertSame($expectedAttempts, $attempts, $class);
        }
    }

    /** @param array<string, mixed> $config */
    private function deploy(string $environment, string $database, array $config = [], string $host = 'host', bool $isPage = true): Application
    {
        $app = $this->createApplication($config + [
            'app.env' => $environment,
            'coatcheck.session' => [],
            'database' => ['default' => 'mysql', 'connections' => ['mysql' => ['url' => "mysql://user:secret@$host/$database"]]],
        ]);
        if ($isPage) {
            $app->make(StartSession::class);
        }
        $app->make('files')->ensureDirectoryExists($this->findStorage($host) . '/framework/cache');
        return $app->useStoragePath($this->findStorage($host));
    }

    private function findStorage(string $host): string
    {
        return getenv('COATCHECK_TEST_DIR') . "/$this->prefix$host";
    }

    private function useDrivers(Application $app): void
    {
        tap($app->make('session')->driver(), static fn (Store $session) => $session->start())->save();
        self::assertTrue($app->make('cache')->put('key', 'value'));
    }
}
