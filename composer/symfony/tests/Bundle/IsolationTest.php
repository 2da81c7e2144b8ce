<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Bundle;

use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\ServerProcess;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\TestCase;
use Psr\Log\NullLogger;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\Reference;
use Symfony\Component\Semaphore\SemaphoreFactory;
use Symfony\Component\Semaphore\Store\StoreFactory;

/**
 * Tests that applications stay apart although each is installed in /app of its container.
 */
final class IsolationTest extends TestCase
{
    private const SERVICES = ['pool', 'tagged_pool', 'lock', 'semaphore'];

    private string $key;

    protected function setUp(): void
    {
        $this->key = bin2hex(random_bytes(8));
    }

    /** @return iterable<string, array{\Closure(string): array{array<string, mixed>, string}}> a configuration and a DSN query */
    public static function provideNames(): iterable
    {
        yield 'session prefix' => [static fn (string $name) => [['session' => ['prefix' => $name]], '']];
        yield 'environment variable' => [static fn () => [['session' => ['prefix' => '%env(COATCHECK_TEST_NAME)%']], '']];
        yield 'buckets' => [static fn (string $name) => [
            ['session' => ['prefix' => 'shared'], 'cache' => ['bucket' => $name], 'lock' => ['bucket' => $name]], '',
        ]];
        yield 'DSN' => [static fn (string $name) => [['cache' => ['bucket' => $name]], "?bucket=$name&timeout=30"]];
    }

    /** @dataProvider provideNames */
    #[DataProvider('provideNames')]
    public function testNameSeparatesApplicationsLikeARedisDatabase(\Closure $configure): void
    {
        TestEnvironment::skipInQuickTier();
        TestEnvironment::requirePhpExtensions('redis');
        $socket = getenv('COATCHECK_TEST_DIR') . "/$this->key.sock";
        $server = new ServerProcess(['redis-server', '--port', '0', '--unixsocket', $socket, '--save', '', '--dir', dirname($socket)]);
        Daemon::eventually('redis-server listens', static fn () => @stream_socket_client("unix://$socket") !== false);

        $results = [];
        foreach ([['shop', 1], ['blog', 2], ['shop', 1]] as $host => [$name, $database]) {
            $results['redis'][] = $this->claim(self::SERVICES, 'redis', "redis://$socket?dbindex=$database");
            [$config, $query] = $configure($name);
            $dsn = 'coatcheck://' . ($host === 0 ? Daemon::sharedSocket() : TestEnvironment::getOtherSocket());
            $results['coatcheck'][] = $this->claim(self::SERVICES, 'coatcheck', $dsn . $query, $config + ['dsn' => $dsn], $name);
        }
        unset($server);

        $all = static fn (bool $isFirst) => array_fill_keys(self::SERVICES, $isFirst);
        self::assertSame([$all(true), $all(true), $all(false)], $results['redis']);
        self::assertSame($results['redis'], $results['coatcheck']);
    }

    public function testBundleServicesShareTheBucketsOfDsns(): void
    {
        $dsn = 'coatcheck://' . Daemon::sharedSocket();
        $claim = fn (string $name, string ...$services) => array_values(
            $this->claim($services, 'coatcheck', $dsn, ['dsn' => $dsn, 'session' => ['prefix' => $name]]),
        );
        self::assertSame([true, true], $claim('shop', 'lock', 'semaphore'));
        self::assertSame([false, false, false], $claim('shop', 'bundle_lock', 'bound_lock', 'bundle_semaphore'));
        self::assertSame([true, true], $claim('blog', 'bundle_lock', 'bundle_semaphore'));
    }

    /** @return iterable<string, array{string, string}> */
    public static function provideRequiredOptions(): iterable
    {
        foreach (['pool', 'tagged_pool'] as $service) {
            yield $service => [$service, 'coatcheck.cache.bucket'];
        }
        foreach (['lock', 'semaphore', 'bundle_lock', 'bound_lock', 'bundle_semaphore'] as $service) {
            yield $service => [$service, 'coatcheck.lock.bucket'];
        }
    }

    /** @dataProvider provideRequiredOptions */
    #[DataProvider('provideRequiredOptions')]
    public function testApplicationWithoutNameIsRejected(string $service, string $option): void
    {
        TestEnvironment::skipInQuickTier();
        $dsn = 'coatcheck://' . Daemon::sharedSocket();
        $configs = [
            'no name' => [],
            'empty variable' => ['session' => ['prefix' => '%env(COATCHECK_TEST_NAME)%']],
            'empty buckets' => ['cache' => ['bucket' => ''], 'lock' => ['bucket' => '']],
        ];
        foreach ($configs as $case => $config) {
            $result = $this->claim([$service], 'coatcheck', $dsn, $config + ['dsn' => $dsn]);
            self::assertStringContainsString("require \"$option\"", $result['error'] ?? 'accepted', $case);
        }
    }

    public function testEmptyBucketInDsnIsRejected(): void
    {
        $dsn = 'coatcheck://' . Daemon::sharedSocket() . '?bucket=';
        foreach (['lock', 'semaphore'] as $service) {
            $result = $this->claim([$service], 'coatcheck', $dsn, ['session' => ['prefix' => 'shop']]);
            self::assertStringContainsString('must not be empty', $result['error'] ?? 'accepted', $service);
        }
    }

    public function testDefaultLockFactoryYieldsOnlyToCoatcheckDsn(): void
    {
        $dsn = 'coatcheck://' . Daemon::sharedSocket();
        $claim = function (string $name, string $lockDsn, string $service = 'lock') use ($dsn): array {
            $config = ['dsn' => $dsn, 'session' => ['prefix' => $name], 'lock' => ['default' => true]];
            return array_values($this->claim([$service], 'coatcheck', '%env(COATCHECK_TEST_NAME)%', $config, $lockDsn));
        };
        self::assertSame([true], $claim('shop', "$dsn?bucket=shared"));
        self::assertSame([false], $claim('blog', "$dsn?bucket=shared"));
        self::assertSame([true], $claim('shop', 'redis://unreachable.invalid'));
        self::assertSame([false], $claim('shop', 'flock', 'bundle_lock'));
    }

    public function testDefaultLockFactoryRejectsCombinedStores(): void
    {
        $directory = getenv('COATCHECK_TEST_DIR') . "/kernel-$this->key";
        mkdir($directory);
        $config = [
            'framework' => ['lock' => ['default' => ['flock', 'coatcheck:///run/other.sock?bucket=shared']]],
            'coatcheck' => ['lock' => ['default' => true, 'bucket' => 'shop']],
        ];
        $this->expectExceptionMessage('Remove "coatcheck.lock.default"');
        (new TestKernel($directory, $config, static fn () => null))->boot();
    }

    /**
     * Boots an application in a new process, and leaves a value or a lock behind in each service.
     *
     * @param list<string> $services
     * @param array<string, mixed> $config the bundle's configuration
     * @return array<string, bool|string> for each service, whether the key was free; or an error
     */
    private function claim(array $services, string $backend, string $dsn, array $config = [], string $name = ''): array
    {
        return ChildProcess::fork(function () use ($services, $backend, $dsn, $config, $name): array {
            $_SERVER['COATCHECK_TEST_NAME'] = $name;
            $results = [];
            try {
                $container = self::boot($services, $backend, $dsn, $config);
                foreach ($services as $id) {
                    $service = $container->get("test.$id");
                    $results[$id] = match (true) {
                        str_ends_with($id, 'pool') => !$service->hasItem($this->key) && $service->save($service->getItem($this->key)),
                        str_ends_with($id, 'lock') => $service->createLock($this->key, 60, false)->acquire(),
                        default => $service->createSemaphore($this->key, 1, 1, 60, false)->acquire(),
                    };
                }
            } catch (\Exception $e) {
                return ['error' => $e->getMessage()];
            }
            return $results;
        })->wait();
    }

    /**
     * @param list<string> $services
     * @param array<string, mixed> $config
     */
    private static function boot(array $services, string $backend, string $dsn, array $config): object
    {
        $provider = $backend === 'redis' ? ['provider' => $dsn] : [];
        $pools = [
            'pool' => ['adapter' => "cache.adapter.$backend"] + $provider,
            'tagged_pool' => ['adapter' => "cache.adapter.{$backend}_tag_aware"] + $provider,
        ];
        $framework = [
            'lock' => $dsn,
            'cache' => [
                'prefix_seed' => '_/app.App_KernelProdContainer', // the default in such a container
                'pools' => array_intersect_key($pools, array_flip($services)),
            ],
        ];
        $configure = static function (ContainerBuilder $container) use ($services, $dsn): void {
            $container->register('logger', NullLogger::class);
            // This is what framework.semaphore registers, which Symfony 5.4 lacks.
            $container->register('semaphore_store', \stdClass::class)->setFactory([StoreFactory::class, 'createStore'])->addArgument($dsn);
            $container->register('semaphore', SemaphoreFactory::class)->addArgument(new Reference('semaphore_store'));
            $container->register('bundle_semaphore', SemaphoreFactory::class)->addArgument(new Reference('coatcheck.semaphore.store'));
            $ids = ['lock' => 'lock.factory', 'bundle_lock' => 'coatcheck.lock.factory', 'bound_lock' => 'coatcheck.lock.bound_factory'];
            foreach ($services as $id) {
                $container->setAlias("test.$id", $ids[$id] ?? $id)->setPublic(true);
            }
        };
        $directory = getenv('COATCHECK_TEST_DIR') . '/kernel-' . bin2hex(random_bytes(4));
        mkdir($directory);
        $kernel = new TestKernel($directory, ['framework' => $framework, 'coatcheck' => $config], $configure);
        $kernel->boot();
        return $kernel->getContainer();
    }
}
