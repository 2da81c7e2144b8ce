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
use Illuminate\Foundation\Application;
use Illuminate\Session\Store;

/** Tests that a copy of a site, which has inherited its .env, is kept out of the live site's keyspaces. */
final class KeyspaceClaimsTest extends LaravelTestCase
{
    protected ?bool $locking = null;

    public function testCopyWithAnotherDatabaseIsRefused(): void
    {
        foreach (['COATCHECK_PREFIX' => null, 'COATCHECK_SESSION_PREFIX' => $this->prefix] as $setting => $namespace) {
            $config = ['coatcheck.session' => ['prefix' => $namespace]];
            $live = $this->deploy('production', 'shop', $config);
            $this->useDrivers($live);
            $live->make('cache')->flush();

            $copy = $this->deploy('staging', 'shop_copy', $config);
            $sessions = $copy->make('session');
            $uses = [$sessions->start(...), $sessions->invalidate(...), static fn () => $sessions->getHandler()->userSessions(7)];
            foreach ($uses as $use) {
                self::assertStringEndsWith("its own $setting", Thrown::by($use, InvalidArgumentException::class)->getMessage());
            }
            $cache = $copy->make('cache');
            foreach ([static fn () => $cache->get('key'), $cache->flush(...), static fn () => $cache->lock('job')] as $use) {
                self::assertStringEndsWith('its own COATCHECK_PREFIX', Thrown::by($use, InvalidArgumentException::class)->getMessage());
            }
        }
    }

    public function testOtherCopiesRun(): void
    {
        $this->useDrivers($this->deploy('local', 'first')); // records nothing
        $this->useDrivers($this->deploy('production', 'shop'));
        $this->useDrivers($this->deploy('testing', 'test'));
        $this->useDrivers($this->deploy('staging', 'shop'));
        $this->useDrivers($this->deploy('staging', 'shop_copy', ['coatcheck.prefix' => 'staging']));
        $trial = ['coatcheck.migration.stage' => 'trial', 'session.driver' => 'file', 'session.files' => getenv('COATCHECK_TEST_DIR')];
        self::assertTrue($this->deploy('staging', 'shop_copy', $trial)->make('session')->start());
        self::assertSame([], $this->log->lines);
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
        $key = sha1($this->prefix);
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
    private function deploy(string $environment, string $database, array $config = [], string $host = 'host'): Application
    {
        $app = $this->createApplication($config + [
            'app.env' => $environment,
            'coatcheck.session' => [],
            'database' => ['default' => 'mysql', 'connections' => ['mysql' => ['url' => "mysql://user:secret@$host/$database"]]],
        ]);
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
