<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Bundle;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use PHPUnit\Framework\TestCase;
use Symfony\Component\Cache\Adapter\AbstractAdapter;
use Symfony\Component\Cache\Adapter\PdoAdapter;
use Symfony\Component\DependencyInjection\ChildDefinition;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\PdoSessionHandler;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\SessionHandlerFactory;
use Symfony\Component\Lock\Store\InMemoryStore;
use Symfony\Component\Lock\Store\PostgreSqlStore;
use Symfony\Component\Lock\Store\StoreFactory;

/**
 * Tests that the wrappers of Symfony's factories add coatcheck, and leave other backends as they are.
 */
final class FrameworkFactoriesTest extends TestCase
{
    use ReleaseTestTrait;

    public function testAdvisoryLocksStayAdvisory(): void
    {
        self::requireSymfony82();
        TestEnvironment::requirePhpExtensions('pdo_sqlite');
        $store = $this->runRelease(
            '1',
            ['lock' => ['default' => [['service_id' => 'database', 'advisory' => true]]]],
            static fn (object $container) => (fn () => $this->store::class)->call($container->get('test.lock.factory')),
            ['lock.factory'],
            configure: static fn (ContainerBuilder $c) => $c->register('database', \PDO::class)->setFactory([self::class, 'imitatePostgreSql']),
        );
        self::assertSame(PostgreSqlStore::class, $store);
    }

    public static function imitatePostgreSql(): \PDO
    {
        return new class ('sqlite::memory:') extends \PDO {
            public function getAttribute(int $attribute): mixed
            {
                return $attribute === \PDO::ATTR_DRIVER_NAME ? 'pgsql' : parent::getAttribute($attribute);
            }
        };
    }

    public function testServicesOfTheApplicationKeepTheirArguments(): void
    {
        TestEnvironment::skipInQuickTier();
        $configure = static function (ContainerBuilder $container): void {
            $container->register('template', \stdClass::class)->setFactory([StoreFactory::class, 'createStore'])->addArgument('flock')->setAbstract(true);
            $container->setDefinition('child', new ChildDefinition('template'))->replaceArgument(0, 'in-memory');
            $hasOptions = (new \ReflectionMethod(SessionHandlerFactory::class, 'createHandler'))->getNumberOfParameters() > 1;
            $container->register('named', \stdClass::class)->setFactory([SessionHandlerFactory::class, 'createHandler'])
                ->setArguments(($hasOptions ? ['$options' => []] : []) + ['$connection' => 'sqlite:///unused.db']);
        };
        $use = static fn (object $container) => [$container->get('test.child')::class, $container->get('test.named')::class];
        self::assertSame([InMemoryStore::class, PdoSessionHandler::class], $this->runRelease('1', [], $use, ['child', 'named'], configure: $configure));
    }

    public function testProviderSelectsTheAdapter(): void
    {
        self::requireSymfony82();
        TestEnvironment::requirePhpExtensions('pdo_sqlite');
        $daemon = Daemon::startSmall();
        $framework = ['cache' => [
            'default_provider' => '%env(COATCHECK_TEST_DSN)%',
            'pools' => [
                'ours' => ['provider' => "coatcheck://$daemon->socket", 'public' => true],
                'state' => ['public' => true],
                'foreign' => ['provider' => 'sqlite::memory:', 'public' => true],
            ],
        ]];
        $use = static function (object $container) use ($daemon): array {
            $_SERVER['COATCHECK_TEST_DSN'] = "coatcheck://$daemon->socket";
            $pools = array_map($container->get(...), ['cache.app', 'ours', 'state', 'foreign']);
            foreach ($pools as $pool) {
                $pool->save($pool->getItem('key'));
            }
            $daemon->overflow(static fn (string $key, string $value) => $pools[0]->save($pools[0]->getItem($key)->set($value)));
            return array_map(static fn (object $pool) => [$pool::class, $pool->hasItem('key')], $pools);
        };
        self::assertSame(
            [[CoatcheckAdapter::class, false], [CoatcheckAdapter::class, false], [CoatcheckAdapter::class, true], [PdoAdapter::class, true]],
            $this->runRelease('1', $framework, $use, coatcheck: ['cache' => ['non_evictable_pools' => ['state', 'foreign']]]),
        );
        $daemon->stop();
    }

    public function testOnlyOurProviderRequiresABucket(): void
    {
        self::requireSymfony82();
        TestEnvironment::requirePhpExtensions('pdo_sqlite');
        $boot = fn (string $release, string $dsn) => $this->runRelease(
            $release,
            ['cache' => ['default_provider' => $dsn]],
            static fn (object $container) => $container->get('cache.app')::class,
            coatcheck: ['session' => []],
        );
        self::assertSame(PdoAdapter::class, $boot('1', 'sqlite::memory:'));
        self::assertStringContainsString('require "coatcheck.cache.bucket"', $boot('2', 'coatcheck://' . Daemon::sharedSocket()));
    }

    private static function requireSymfony82(): void
    {
        if (!method_exists(AbstractAdapter::class, 'createAdapter')) {
            self::markTestSkipped('requires Symfony 8.2');
        }
    }
}
