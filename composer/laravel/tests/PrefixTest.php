<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Console\AboutSection;
use Coatcheck\Laravel\Tests\Support\DifferentialTestCase;
use Illuminate\Cache\CacheManager;
use Illuminate\Cache\RateLimiter;
use Illuminate\Foundation\Application;
use Illuminate\Queue\RedisQueue;
use Illuminate\Session\Store;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\Attributes\TestWith;

/**
 * Tests COATCHECK_PREFIX. Like a published config that lacks the option, the configuration of these
 * applications leaves it to the package's file.
 */
final class PrefixTest extends DifferentialTestCase
{
    protected function tearDown(): void
    {
        unset($_SERVER['COATCHECK_PREFIX']);
        parent::tearDown();
    }

    /** @return iterable<string, array{array<string, mixed>}> */
    public static function provideSettings(): iterable
    {
        yield 'defaults' => [[]];
        yield 'same Redis prefix' => [['database.redis.options.prefix' => 'laravel_database_']];
        yield 'no redis entries' => [['database' => [], 'cache.stores' => ['coatcheck' => ['driver' => 'coatcheck']]]];
        yield 'store with a prefix' => [['cache.stores.coatcheck.prefix' => 'own']];
        yield 'store with a connection' => [['cache.stores.coatcheck.connection' => 'locks']];
    }

    /**
     * @dataProvider provideSettings
     * @param array<string, mixed> $settings
     */
    #[DataProvider('provideSettings')]
    public function testSeparatesApplicationsAsRedisPrefixDoesOnRedis(array $settings): void
    {
        $expected = [];
        $actual = [];
        foreach (['shop', 'staging', '', 'shop'] as $number => $name) {
            $expected[] = $this->recordVisit($this->createHost('redis', 0, ['database.redis.options.prefix' => $name]));
            $actual[] = $this->recordVisit($this->createPrefixedHost($name, $number % 2, $settings));
        }
        self::assertSame([1, 1, 1, 2], array_column($expected, 'session'));
        self::assertSame($expected, $actual);
    }

    public function testRedisAndCacheSettingsStillSeparateApplications(): void
    {
        $firstVisit = $this->recordVisit($this->createPrefixedHost('shop', 0));
        foreach (['database.redis.options.prefix', 'cache.prefix'] as $setting) {
            $other = $this->createPrefixedHost('shop', 1, [$setting => 'other']);
            self::assertSame($firstVisit, $this->recordVisit($other), $setting);
        }
    }

    public function testSessionPrefixNamesTheWholeNamespace(): void
    {
        $app = $this->createPrefixedHost('shop', 0, ['coatcheck.session.prefix' => 'imported']);
        self::assertSame('imported', $app->make('session')->getHandler()->prefix());
    }

    public function testDriversRefuseToStartWithoutAPrefix(): void
    {
        foreach ([null, '', ' '] as $value) {
            $_SERVER['COATCHECK_PREFIX'] = $value;
            $app = $this->createApplication(['coatcheck.prefix' => $value, 'coatcheck.session' => []]);
            // Applications create both while they boot, also for config:clear.
            $cache = $app->make('cache')->store();
            $session = $app->make('session')->driver();
            foreach ([$session->start(...), static fn () => $cache->get('key'), static fn () => $cache->lock('key')] as $use) {
                self::assertStringContainsString('COATCHECK_PREFIX=empty', Thrown::by($use, InvalidArgumentException::class)->getMessage());
            }
        }
        self::assertArrayHasKey('Session Prefix', $app->make(AboutSection::class)());

        $sessionsOnly = $this->createApplication(['coatcheck.prefix' => null]);
        self::assertSame($this->prefix, $sessionsOnly->make('session')->getHandler()->prefix());
    }

    public function testEmptyKeepsTheNamesOfASiteWithoutAPrefix(): void
    {
        $_SERVER['COATCHECK_PREFIX'] = 'empty';
        $app = $this->createApplication(['coatcheck.prefix' => env('COATCHECK_PREFIX'), 'coatcheck.session' => []]);
        self::assertSame("laravel:$this->prefix", $app->make('session')->getHandler()->prefix());
        self::assertSame("laravel:$this->prefix", $app->make('cache')->getStore()->valuesBucket());
    }

    /**
     * @testWith ["path"]
     *           ["table"]
     */
    #[TestWith(['path'])]
    #[TestWith(['table'])]
    public function testStoresThatWereApartOnTheirOldDriverStayApart(string $option): void
    {
        $deploy = function (string $release) use ($option): CacheManager {
            $store = static fn (string $name) => ['driver' => 'coatcheck', $option => $option === 'path' ? "/$release/storage/$name" : $name];
            $stores = ['main' => $store('cache'), 'alias' => $store('cache'), 'limiter' => $store('limits')];
            $app = $this->createApplication(['cache.default' => 'main', 'cache.stores' => $stores]);
            return $app->useStoragePath("/$release/storage")->make('cache');
        };
        $cache = $deploy('first');
        $cache->store('limiter')->increment('logins');
        $cache->flush();

        self::assertSame(1, $deploy('second')->store('limiter')->get('logins'));
        foreach (['main', 'alias', 'coatcheck'] as $name) {
            self::assertSame("laravel:$this->prefix", $cache->store($name)->getStore()->valuesBucket(), $name);
        }
    }

    public function testStoresThatDifferedOnlyInTheirRedisServerStayApart(): void
    {
        $locate = function (string $address, bool $isEvictable): array {
            $cache = $this->createApplication([
                'database.redis' => ['default' => ['host' => 'main'], 'twin' => ['url' => 'redis://main:6379'], 'far' => ['host' => $address]],
                'cache.stores.twin' => ['driver' => 'coatcheck', 'connection' => 'twin'],
                'cache.stores.far' => ['driver' => 'coatcheck', 'connection' => 'far', 'evictable' => $isEvictable],
            ])->make('cache');
            self::assertSame("laravel:$this->prefix", $cache->store('far')->getStore()->locksBucket());
            $findSuffix = fn (string $name) => substr($cache->store($name)->getStore()->valuesBucket(), strlen("laravel:$this->prefix"));
            return array_map($findSuffix, ['coatcheck', 'twin', 'far']);
        };
        self::assertSame(['', '', '#server:far'], $locate('10.0.0.2', true));
        self::assertSame(['', '', '#server:far'], $locate('redis2.internal', true));
        self::assertSame(['#server:default', '#server:default', ''], $locate('10.0.0.2', false), 'state keeps its name');
    }

    public function testLineOfAnImportSwitchesOnlyTheApplicationThatItNames(): void
    {
        putenv("COATCHECK_SWITCH=laravel:shop:$this->prefix");
        try {
            foreach (['shop' => 'coatcheck', 'blog' => 'file'] as $name => $driver) {
                $app = $this->createApplication(['coatcheck.prefix' => $name, 'coatcheck.session' => [], 'session.driver' => 'file']);
                self::assertSame($driver, $app->make('session')->getDefaultDriver());
            }
        } finally {
            putenv('COATCHECK_SWITCH');
        }
    }

    public function testLineOfAnImportLeavesTenantsWithOwnSessionsOnTheOldDriver(): void
    {
        $log = tempnam(sys_get_temp_dir(), 'coatcheck');
        $previousLog = ini_set('error_log', $log);
        putenv("COATCHECK_SWITCH=laravel:shop:$this->prefix");
        try {
            foreach (['separate' => 'file', 'sessions' => 'file', 'cache' => 'coatcheck', 'shared' => 'coatcheck'] as $tenants => $driver) {
                $config = ['coatcheck.prefix' => 'shop', 'coatcheck.tenants' => $tenants, 'coatcheck.session' => [], 'session.driver' => 'file'];
                self::assertSame($driver, $this->createApplication($config)->make('session')->getDefaultDriver(), $tenants);
            }
            self::assertSame(2, substr_count(file_get_contents($log), 'use dual writes'));
        } finally {
            putenv('COATCHECK_SWITCH');
            ini_set('error_log', (string) $previousLog);
            unlink($log);
        }
    }

    public function testSettingsInReadmeKeepQueuedJobs(): void
    {
        self::assertSame(1, preg_match('/```ini(.*?)```/s', file_get_contents(__DIR__ . '/../README.md'), $block));
        preg_match_all('/^(\w+)=(\S+)/m', $block[1], $lines);
        $env = array_combine($lines[1], $lines[2]) + ['COATCHECK_PREFIX' => '', 'REDIS_PREFIX' => 'laravel_database_'];
        $before = $this->createHost('redis', 0, ['database.redis.options.prefix' => 'laravel_database_']);
        (new RedisQueue($before->make('redis')))->pushRaw('{"id":"order"}');

        $after = $this->createPrefixedHost($env['COATCHECK_PREFIX'], 0, ['database.redis.options.prefix' => $env['REDIS_PREFIX']]);
        self::assertSame(1, (new RedisQueue($after->make('redis')))->size());
    }

    /** @param array<string, mixed> $settings */
    private function createPrefixedHost(string $name, int $number, array $settings = []): Application
    {
        $_SERVER['COATCHECK_PREFIX'] = $name ?: 'empty';
        return $this->createHost('coatcheck', $number, $settings + ['coatcheck.prefix' => $name, 'coatcheck.session.prefix' => null]);
    }

    /** @return array<string, int|bool> results that differ if an earlier visit used the same keys */
    private function recordVisit(Application $app): array
    {
        $key = $this->prefix;
        $cache = $app->make('cache')->store();
        return [
            'session' => self::serveUnblocked($app, sha1($key), static fn (Store $session) => $session->increment('visits')),
            'value' => $cache->add($key, 'value', 600),
            'tagged value' => $cache->tags($key)->add($key, 'value', 600),
            'hits' => $app->make(RateLimiter::class)->hit("$key-hits", 600),
            'lock' => $cache->lock("$key-lock", 600)->get(),
        ];
    }
}
