<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Bundle;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Coatcheck\Symfony\DependencyInjection\Configuration;
use Coatcheck\Symfony\Lock\BoundCoatcheckStore;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\TestCase;
use Symfony\Bundle\FrameworkBundle\Console\Application;
use Symfony\Component\Cache\Adapter\TagAwareAdapter;
use Symfony\Component\Cache\Adapter\TagAwareAdapterInterface;
use Symfony\Component\Cache\Adapter\TraceableAdapter;
use Symfony\Component\Cache\Adapter\TraceableTagAwareAdapter;
use Symfony\Component\Config\Definition\Exception\InvalidConfigurationException;
use Symfony\Component\Config\Definition\Processor;
use Symfony\Component\Console\Tester\CommandTester;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\Reference;
use Symfony\Component\Filesystem\Filesystem;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\Session\Session;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\MigratingSessionHandler;
use Symfony\Component\HttpFoundation\Session\Storage\MockArraySessionStorage;
use Symfony\Component\HttpKernel\Kernel;
use Symfony\Component\HttpKernel\KernelInterface;
use Symfony\Component\Lock\LockFactory;

/**
 * Tests the bundle in a booted kernel.
 */
final class CoatcheckBundleTest extends TestCase
{
    use ClientTestTrait;

    private const WITHOUT_SESSION_PREFIX = ['session' => [], 'cache' => ['bucket' => 'shop'], 'lock' => ['bucket' => 'shop']];

    private string $directory;
    private ?KernelInterface $kernel = null;

    /** @var array{callable|null, callable|null} the error and exception handlers to restore */
    private array $handlers;

    protected function setUp(): void
    {
        $this->directory = getenv('COATCHECK_TEST_DIR') . '/kernel-' . bin2hex(random_bytes(4));
        mkdir($this->directory);
        $this->handlers = self::handlers();
    }

    protected function tearDown(): void
    {
        $this->kernel?->shutdown();
        for ($i = 0; $i < 9 && self::handlers()[0] !== $this->handlers[0]; $i++) {
            restore_error_handler();
        }
        for ($i = 0; $i < 9 && self::handlers()[1] !== $this->handlers[1]; $i++) {
            restore_exception_handler();
        }
        (new Filesystem())->remove($this->directory);
    }

    public function testMigrationIsValidatedAndShownInStatus(): void
    {
        $typo = Thrown::by(fn () => $this->boot(['migration' => ['stage' => 'dual']]), \InvalidArgumentException::class);
        self::assertStringContainsString('valid stages are trial, shadow and live', $typo->getMessage());

        $container = $this->boot(['migration' => ['stage' => 'shadow']]);
        $status = new CommandTester((new Application($this->kernel))->find('coatcheck:status'));
        $status->execute([]);
        self::assertMatchesRegularExpression('/migration_stage +shadow/', $status->getDisplay());
        $error = Thrown::by(static fn () => $container->get('test.session_handler'), \InvalidArgumentException::class);
        self::assertStringContainsString('from coatcheck to itself', $error->getMessage());
    }

    public function testWorksWithoutDaemon(): void
    {
        $container = $this->boot(['dsn' => 'coatcheck://memory']);
        $pool = $container->get('cache.app');
        self::assertTrue($pool->save($pool->getItem('key')->set(1)->tag('tag')));
        self::assertTrue($pool->getItem('key')->isHit());
        $pool->invalidateTags(['tag']);
        self::assertFalse($pool->getItem('key')->isHit());
        self::assertGreaterThan(0, \Coatcheck\Client\Client::connect('coatcheck://memory')->status()['values']);
    }

    public function testInMemoryDsnOverridesOtherDsns(): void
    {
        $absent = "coatcheck://{$this->directory}/absent.sock";
        $this->kernel = new TestKernel($this->directory, [
            'coatcheck' => ['dsn' => 'coatcheck://memory', 'session' => ['prefix' => 'shop']],
            'framework' => [
                'lock' => "$absent?bucket=invoices",
                'cache' => ['pools' => ['other' => ['adapter' => 'cache.adapter.coatcheck', 'provider' => "$absent?timeout=2", 'public' => true]]],
            ],
        ], static function (ContainerBuilder $container) use ($absent): void {
            $container->setAlias('locks', 'lock.factory')->setPublic(true);
            $container->register('second', Client::class)->setFactory([Client::class, 'connect'])->addArgument($absent)->setPublic(true);
        });
        $this->kernel->boot();
        $container = $this->kernel->getContainer();
        self::assertTrue($container->get('other')->save($container->get('other')->getItem('key')->set(1)));
        $lock = $container->get('locks')->createLock('report');
        self::assertTrue($lock->acquire());
        self::assertSame(['invoices'], array_column($container->get('second')->call('server.locks'), 'bucket'));
    }

    public function testStatusPrintsCommandsToPaste(): void
    {
        $pool = $this->boot()->get('cache.app');
        $pool->save($pool->getItem('key')->set(1));
        $status = new CommandTester((new Application($this->kernel))->find('coatcheck:status'));
        $status->execute([]);
        self::assertMatchesRegularExpression("/^coatcheck sessions --prefix 'shop' .*^coatcheck kv scan --bucket 'shop:/ms", $status->getDisplay());
    }

    public function testOnlyPoolsOfStateSurviveAFullDaemon(): void
    {
        TestEnvironment::skipInQuickTier();
        $daemon = Daemon::startSmall();
        $kinds = [
            'plain' => ['adapter' => 'cache.adapter.coatcheck'],
            'tagged' => ['adapter' => 'cache.adapter.coatcheck_tag_aware', 'tags' => true],
            'wrapped' => ['adapter' => 'cache.adapter.coatcheck', 'tags' => true],
            'chained' => ['adapters' => ['cache.adapter.array', 'cache.adapter.coatcheck']],
        ];
        $pools = ['short_lived' => [], 'secondary' => []];
        $statePools = [];
        foreach ($kinds as $name => $pool) {
            $pools[$name] = $pools["{$name}_state"] = $pool + ['public' => true];
            $statePools[] = "{$name}_state";
        }
        $pools['cache.rate_limiter'] = ['public' => true];
        $container = $this->boot(
            ['dsn' => $daemon->socket, 'cache' => ['non_evictable_pools' => $statePools]],
            ['cache' => ['app' => 'cache.adapter.coatcheck_tag_aware', 'pools' => $pools]],
        );
        $names = [...array_keys($kinds), ...$statePools, 'cache.rate_limiter'];
        foreach (array_map($container->get(...), $names) as $pool) {
            $item = $pool->getItem('key')->set(1);
            self::assertTrue($pool->save($pool instanceof TagAwareAdapterInterface ? $item->tag('tag') : $item));
            $pool->reset();
        }
        $app = $container->get('cache.app');
        $daemon->overflow(static fn (string $key, string $value) => $app->save($app->getItem($key)->set($value)->tag($key)));

        $survivors = array_filter($names, static fn (string $name) => $container->get($name)->getItem('key')->isHit());
        self::assertSame([...$statePools, 'cache.rate_limiter'], array_values($survivors));
        $daemon->stop();
    }

    public function testRateLimitersSurviveAFloodOfTheirOwnPool(): void
    {
        $daemon = Daemon::startSmall();
        $pools = [
            'plain' => ['adapter' => 'cache.adapter.coatcheck'],
            'wrapped' => ['adapter' => 'cache.adapter.coatcheck', 'tags' => true],
            'chained' => ['adapters' => ['cache.adapter.array', 'cache.adapter.coatcheck']],
        ];
        $limiters = [];
        foreach (['cache.app', ...array_keys($pools)] as $i => $pool) {
            $limiters["l$i"] = ['policy' => 'fixed_window', 'limit' => 1, 'interval' => '1 hour', 'cache_pool' => $pool];
        }
        $container = $this->boot(['dsn' => $daemon->socket], [
            'cache' => ['app' => 'cache.adapter.coatcheck_tag_aware', 'pools' => $pools + ['short_lived' => [], 'secondary' => []]],
            'rate_limiter' => $limiters,
        ]);
        $consume = static fn (string $name) => $container->get("test.limiter.$name")->create('visitor')->consume()->isAccepted();
        self::assertSame([true, true, true, true], array_map($consume, array_keys($limiters)));

        $app = $container->get('cache.app');
        $app->save($app->getItem('page')->set(1));
        $daemon->overflow(static fn (string $key, string $value) => $app->save($app->getItem($key)->set($value)));
        $container->get('services_resetter')->reset();

        self::assertFalse($app->hasItem('page'), 'the rest of a shared pool is still a cache');
        self::assertSame([false, false, false, false], array_map($consume, array_keys($limiters)));
        $daemon->stop();
    }

    public function testRateLimitersWaitForNoDisk(): void
    {
        $limiter = ['policy' => 'fixed_window', 'limit' => 1, 'interval' => '1 minute'];
        $container = $this->boot([], [
            'cache' => ['app' => 'cache.adapter.coatcheck', 'pools' => ['short_lived' => [], 'secondary' => []]],
            'rate_limiter' => ['default' => $limiter, 'own' => $limiter + ['cache_pool' => 'cache.app']],
        ]);
        $isMarked = static fn (object $pool) => (fn () => $this->holdsRateLimits)->call($pool);
        foreach (['default', 'own'] as $name) {
            $factory = $container->get("test.limiter.$name");
            $storage = (fn () => $this->storage)->call($factory);
            self::assertTrue($isMarked((fn () => $this->pool)->call($storage)), $name);
            $visitor = bin2hex(random_bytes(8));
            self::assertTrue($factory->create($visitor)->consume()->isAccepted());
            self::assertFalse($factory->create($visitor)->consume()->isAccepted());
        }
        self::assertFalse($isMarked($container->get('cache.app')));
    }

    public function testUnknownNonEvictablePoolIsRejected(): void
    {
        $this->expectExceptionMessage('The pool "typo" in "coatcheck.cache.non_evictable_pools" does not exist.');
        $this->boot(['cache' => ['non_evictable_pools' => ['typo']]]);
    }

    public function testPoolsLocksAndClientAreWired(): void
    {
        $container = $this->boot();
        $consumer = $container->get(Consumer::class);
        self::assertInstanceOf(CoatcheckAdapter::class, $consumer->plain);
        self::assertInstanceOf(CoatcheckTagAwareAdapter::class, $consumer->tagged, 'the pool must not be wrapped');
        self::assertInstanceOf(TagAwareAdapter::class, $consumer->wrapped, "tags: true must wrap the plain adapter");
        self::assertInstanceOf(CoatcheckTagAwareAdapter::class, $consumer->app);
        self::assertSame($consumer->app, $consumer->appTagged);
        self::assertInstanceOf(Client::class, $consumer->client);
        self::assertSame(Daemon::sharedSocket(), $consumer->client->getTransport()->socket());

        foreach ([$consumer->plain, $consumer->tagged, $consumer->wrapped, $consumer->app] as $i => $pool) {
            $pool->save($pool->getItem('key')->set($i));
        }
        $consumer->tagged->clear();
        $hits = [];
        foreach ([$consumer->plain, $consumer->tagged, $consumer->wrapped, $consumer->app] as $pool) {
            $hits[] = $pool->getItem('key')->get();
        }
        self::assertSame([0, null, 2, 3], $hits);

        $shortLived = $container->get('test.short_lived');
        $shortLived->save($shortLived->getItem('key')->set('x'));
        Daemon::eventually('the default lifetime expires', static fn () => !$shortLived->hasItem('key'));
    }

    public function testDefaultLockFactoryCanBeReplaced(): void
    {
        $container = $this->boot(['lock' => ['default' => true]]);
        $name = self::uniqueName();
        $lock = $container->get(Consumer::class)->locks->createLock($name);

        self::assertTrue($lock->acquire());
        self::assertNotNull(self::client()->lockInfo($name, '', 'shop'));
        $lock->release();
        self::assertSame($container->get('test.lock.factory'), $container->get(Consumer::class)->locks);
    }

    public function testDefaultLockFactoryIsUnchangedByDefault(): void
    {
        $container = $this->boot();
        $name = self::uniqueName();
        $lock = $container->get(Consumer::class)->locks->createLock($name);
        $lock->acquire();
        self::assertNull(self::client()->lockInfo($name, '', 'shop'));
        $lock->release();

        self::assertInstanceOf(BoundCoatcheckStore::class, $container->get('test.bound_store'));
        $coatcheckLock = $container->get('test.factory')->createLock($name);
        self::assertTrue($coatcheckLock->acquire());
        self::assertNotNull(self::client()->lockInfo($name, '', 'shop'));
        $coatcheckLock->release();
    }

    public function testFrameworkAcceptsDsnAndCommandsReportStatus(): void
    {
        $_SERVER['COATCHECK_TEST_DSN'] = 'coatcheck://' . Daemon::sharedSocket() . '?timeout=3';
        try {
            $container = $this->boot(['dsn' => '%env(COATCHECK_TEST_DSN)%'], ['session' => [
                'handler_id' => '%env(COATCHECK_TEST_DSN)%', 'storage_factory_id' => 'session.storage.factory.native',
            ]]);
            self::assertInstanceOf(CoatcheckSessionHandler::class, $container->get('test.session_handler'));
            self::assertSame(Daemon::sharedSocket(), $container->get(Consumer::class)->client->getTransport()->socket());
        } finally {
            unset($_SERVER['COATCHECK_TEST_DSN']);
        }
        $name = self::uniqueName();
        $lock = $container->get('test.lock.invoice')->createLock($name);
        self::assertTrue($lock->acquire());
        self::assertNotNull(self::client()->lockInfo($name, '', 'shop'));
        foreach (['coatcheck:status' => 'uptime_ms', 'coatcheck:locks' => $name] as $command => $text) {
            $tester = new CommandTester((new Application($this->kernel))->find($command));
            self::assertSame(0, $tester->execute([]));
            self::assertStringContainsString($text, $tester->getDisplay());
        }
        $lock->release();
        $other = $container->get('test.lock.factory')->createLock($name);
        self::assertTrue($other->acquire(), 'other DSNs must be delegated to Symfony');
        self::assertNull(self::client()->lockInfo($name, '', 'shop'));
    }

    public function testSessionDsnAcceptsOptionsAndHonorsRouteLockingMode(): void
    {
        $prefix = self::uniqueName();
        $container = $this->boot([], ['session' => [
            'handler_id' => 'coatcheck://' . Daemon::sharedSocket() . "?prefix=$prefix&ttl=77&timeout=3",
            'storage_factory_id' => 'session.storage.factory.native',
        ]]);
        $id = bin2hex(random_bytes(16));
        $request = new Request([], [], ['_session_locking' => 'merge']);
        $request->setSession(new Session(new MockArraySessionStorage()));
        $request->getSession()->setId($id);
        $container->get('request_stack')->push($request);
        $handler = $container->get('test.session_handler');
        $handler->open('', 'PHPSESSID');
        $holder = self::client();
        $holder->openSession($id, 'holder', prefix: $prefix);

        $handler->read($id);
        $handler->write($id, 'data');
        $handler->close();

        [$session] = self::client()->sessions($id);
        self::assertSame([$prefix, true], [$session['prefix'], $session['locked']]);
        self::assertLessThanOrEqual(77_000, $session['ttl_ms']);
    }

    public function testTagAwarePoolsAreNeverWrappedAndRemainTaggable(): void
    {
        $container = $this->boot();
        self::assertInstanceOf(CoatcheckTagAwareAdapter::class, $container->get('redundant'));
        $application = new Application($this->kernel);
        if (!$application->has('cache:pool:invalidate-tags')) {
            self::assertLessThan(60100, Kernel::VERSION_ID);
            return;
        }
        $consumer = $container->get(Consumer::class);
        $pools = [$consumer->app, $consumer->tagged, $container->get('redundant')];
        foreach ($pools as $pool) {
            $pool->save($pool->getItem('key')->set('x')->tag('red'));
        }

        $tester = new CommandTester($application->find('cache:pool:invalidate-tags'));
        $status = $tester->execute(['tags' => ['red'], '--pool' => ['cache.app', 'tagged', 'redundant']]);

        self::assertSame(0, $status, $tester->getDisplay());
        self::assertSame([false, false, false], array_map(static fn ($pool) => $pool->hasItem('key'), $pools));
    }

    public function testKernelResetReleasesRequestLocksButNotSymfonyLocks(): void
    {
        $container = $this->boot([]);
        $leftover = self::client()->lock(self::uniqueName());
        $leftover->acquire();
        $workerLock = (new LockFactory(new BoundCoatcheckStore(self::client())))->createLock(self::uniqueName());
        $workerLock->acquire();

        $container->get('services_resetter')->reset();

        self::assertFalse($leftover->isHeld());
        self::assertTrue($workerLock->isAcquired());
    }

    public function testSessionHandlerReceivesOptions(): void
    {
        $prefix = self::uniqueName();
        $container = $this->boot(['session' => ['prefix' => $prefix, 'ttl' => 77]]);
        $handler = $container->get('test.session_handler');
        self::assertInstanceOf(CoatcheckSessionHandler::class, $handler);
        $handler->open('', 'PHPSESSID');
        $id = bin2hex(random_bytes(16));
        $handler->read($id);
        $handler->write($id, 'data');
        $handler->close();

        self::assertSame('data', self::client()->openSession($id, prefix: $prefix)->data);
    }

    /** @return array<string, array{string, bool}> */
    public static function handlersWithoutBundlePrefix(): array
    {
        return [
            'service' => ['coatcheck.session_handler', false],
            'migrating' => ['test.migrating_handler', false],
            'DSN' => ['coatcheck:///run/coatcheck.sock?ttl=60', false],
            'DSN with a prefix' => ['coatcheck:///run/coatcheck.sock?prefix=shop', true],
            'files' => ['session.handler.native_file', true],
            'other DSN' => ['file:///tmp', true],
        ];
    }

    /** @dataProvider handlersWithoutBundlePrefix */
    #[DataProvider('handlersWithoutBundlePrefix')]
    public function testCompilationRequiresPrefixOnlyIfHandlerIsUsed(string $handlerId, bool $compiles): void
    {
        if (!$compiles) {
            $this->expectExceptionMessage('require "coatcheck.session.prefix"');
        }
        $container = $this->boot(self::WITHOUT_SESSION_PREFIX, ['session' => [
            'handler_id' => $handlerId, 'storage_factory_id' => 'session.storage.factory.native',
        ]]);
        self::assertTrue($container->has('test.session_handler'));
    }

    public function testDsnFromEnvironmentRequiresPrefixAtRuntime(): void
    {
        $container = $this->boot(self::WITHOUT_SESSION_PREFIX, ['session' => [
            'handler_id' => '%env(COATCHECK_TEST_DSN)%', 'storage_factory_id' => 'session.storage.factory.native',
        ]]);
        $_SERVER['COATCHECK_TEST_DSN'] = 'coatcheck:///run/coatcheck.sock';
        try {
            $this->expectExceptionMessage('the option prefix is required');
            $container->get('test.session_handler');
        } finally {
            unset($_SERVER['COATCHECK_TEST_DSN']);
        }
    }

    public function testProfilerTracesPools(): void
    {
        $container = $this->boot(debug: true, framework: ['profiler' => ['collect' => true]]);
        $consumer = $container->get(Consumer::class);
        self::assertInstanceOf(TraceableAdapter::class, $consumer->plain);
        self::assertInstanceOf(TraceableTagAwareAdapter::class, $consumer->tagged);

        $consumer->tagged->getItem('key');
        $consumer->tagged->invalidateTags(['red']);

        $calls = array_map(static fn (object $call) => $call->name, $consumer->tagged->getCalls());
        self::assertSame(['getItem', 'invalidateTags'], $calls);
    }

    public function testCachePoolCommands(): void
    {
        $container = $this->boot();
        $pool = $container->get(Consumer::class)->tagged;
        $application = new Application($this->kernel);
        $commands = [
            'cache:pool:clear' => ['pools' => ['tagged']],
            'cache:pool:delete' => ['pool' => 'tagged', 'key' => 'key'],
            'cache:pool:prune' => [],
        ];
        foreach ($commands as $name => $input) {
            $pool->save($pool->getItem('key')->set('x'));
            $tester = new CommandTester($application->find($name));
            self::assertSame(0, $tester->execute($input), $tester->getDisplay());
            self::assertSame($name === 'cache:pool:prune', $pool->hasItem('key'), $name);
        }
    }

    public function testDefaultConfigurationIsValidInput(): void
    {
        $defaults = [
            'dsn' => null,
            'cache' => ['bucket' => null, 'max_lifetime' => 8640000, 'non_evictable_pools' => []],
            'lock' => ['default' => false, 'initial_ttl' => 300.0, 'max_wait' => null, 'bucket' => null],
            'session' => [
                'prefix' => null, 'ttl' => null, 'locking' => null, 'lock_lease' => null, 'lock_wait' => null,
                'lock_failure' => null, 'label_key' => null, 'merge_keys' => [], 'firewall_contexts' => null,
            ],
            'migration' => ['stage' => null],
        ];
        $processor = new Processor();

        self::assertSame($defaults, $processor->processConfiguration(new Configuration(), []));
        self::assertSame($defaults, $processor->processConfiguration(new Configuration(), [$defaults]));
    }

    public function testPoolAcceptsCustomProvider(): void
    {
        $other = Daemon::start();
        $container = $this->boot(other: $other->socket);
        $pool = $container->get('test.secondary');
        $pool->save($pool->getItem('key')->set('x'));

        self::assertTrue($pool->hasItem('key'));
        self::assertSame(1, self::connectTo($other)->status()['values']);
    }

    public function testUnknownOptionFailsCompilation(): void
    {
        $this->expectException(InvalidConfigurationException::class);
        $this->boot(['sesion' => []]);
    }

    public function testConnectionIsLazy(): void
    {
        $container = $this->boot(['dsn' => 'coatcheck:///nonexistent/coatcheck.sock?transport=stream']);

        self::assertInstanceOf(CoatcheckAdapter::class, $container->get(Consumer::class)->plain);
    }

    /** @return array{callable|null, callable|null} */
    private static function handlers(): array
    {
        $handlers = [set_error_handler(null), set_exception_handler(null)];
        restore_error_handler();
        restore_exception_handler();
        return $handlers;
    }

    /**
     * @param array<string, mixed> $config
     * @param array<string, mixed> $framework
     */
    private function boot(
        array $config = [],
        array $framework = [],
        bool $debug = false,
        string $other = '/nonexistent/coatcheck.sock',
    ): object {
        $config += ['dsn' => 'coatcheck://' . Daemon::sharedSocket(), 'session' => ['prefix' => 'shop']];
        $framework += [
            'session' => [
                'handler_id' => 'coatcheck.session_handler',
                'storage_factory_id' => 'session.storage.factory.native',
                'cookie_secure' => 'auto', 'cookie_samesite' => 'lax',
            ],
            'lock' => ['default' => 'flock', 'invoice' => 'coatcheck://' . Daemon::sharedSocket()],
            'cache' => [
                'prefix_seed' => $this->directory,
                'app' => 'cache.adapter.coatcheck_tag_aware',
                'pools' => [
                    'plain' => ['adapter' => 'cache.adapter.coatcheck'],
                    'short_lived' => ['adapter' => 'cache.adapter.coatcheck', 'default_lifetime' => 1],
                    'tagged' => ['adapter' => 'cache.adapter.coatcheck_tag_aware'],
                    'redundant' => ['adapter' => 'cache.adapter.coatcheck_tag_aware', 'tags' => true, 'public' => true],
                    'wrapped' => ['adapter' => 'cache.adapter.coatcheck', 'tags' => true],
                    'secondary' => ['adapter' => 'cache.adapter.coatcheck', 'provider' => 'other_coatcheck'],
                ],
            ],
        ];
        $configure = static function (ContainerBuilder $container) use ($other, $framework): void {
            foreach (array_keys($framework['rate_limiter'] ?? []) as $name) {
                $container->setAlias("test.limiter.$name", "limiter.$name")->setPublic(true);
            }
            $container->register('other_coatcheck', Client::class)
                ->setFactory([Client::class, 'connect'])->setArguments([$other, ['transport' => 'stream']]);
            $container->register('test.migrating_handler', MigratingSessionHandler::class)
                ->setArguments([new Reference('session.handler.native_file'), new Reference('coatcheck.session_handler')]);
            $container->register(Consumer::class)->setAutowired(true)->setPublic(true)
                ->setArgument('$app', new Reference('cache.app'))
                ->setArgument('$appTagged', new Reference('cache.app.taggable'));
            foreach (
                [
                    'test.bound_store' => 'coatcheck.lock.bound_store',
                    'test.factory' => 'coatcheck.lock.factory',
                    'test.lock.factory' => 'lock.factory',
                    'test.lock.invoice' => 'lock.invoice.factory',
                    'test.session_handler' => 'session.handler',
                    'test.short_lived' => 'short_lived',
                    'test.secondary' => 'secondary',
                ] as $alias => $id
            ) {
                $container->setAlias($alias, $id)->setPublic(true);
            }
        };
        $this->kernel = new TestKernel(
            $this->directory,
            ['framework' => $framework, 'coatcheck' => $config],
            $configure,
            $debug,
        );
        $this->kernel->boot();
        return $this->kernel->getContainer();
    }
}
