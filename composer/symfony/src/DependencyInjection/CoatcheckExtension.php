<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\DependencyInjection;

use Coatcheck\Client\Client;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Coatcheck\Symfony\Command\LocksCommand;
use Coatcheck\Symfony\Command\StatusCommand;
use Coatcheck\Symfony\Contention\RouteListener;
use Coatcheck\Symfony\Contention\WaitCollector;
use Coatcheck\Symfony\DsnServiceFactory;
use Coatcheck\Symfony\Lock\BoundCoatcheckStore;
use Coatcheck\Symfony\Lock\CoatcheckStore;
use Coatcheck\Symfony\Lock\SemaphoreStore;
use Coatcheck\Symfony\RequestResetter;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Coatcheck\Symfony\Session\DualWriteSessionHandler;
use Coatcheck\Symfony\Session\SessionRegistry;
use Symfony\Component\Cache\Adapter\AbstractAdapter;
use Symfony\Component\Console\Command\Command;
use Symfony\Component\DependencyInjection\Argument\AbstractArgument;
use Symfony\Component\DependencyInjection\Argument\ServiceClosureArgument;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\ContainerInterface;
use Symfony\Component\DependencyInjection\Definition;
use Symfony\Component\DependencyInjection\Extension\Extension;
use Symfony\Component\DependencyInjection\Reference;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\AbstractSessionHandler;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Semaphore\PersistingStoreInterface as SemaphoreStoreInterface;

/**
 * Registers the services:
 * - coatcheck.client, autowired as ClientInterface or Client
 * - cache.adapter.coatcheck and cache.adapter.coatcheck_tag_aware, for use in framework.cache
 * - coatcheck.lock.store, coatcheck.lock.bound_store and a LockFactory for each:
 *   coatcheck.lock.factory, coatcheck.lock.bound_factory
 * - coatcheck.semaphore.store, for a SemaphoreFactory
 * - coatcheck.session_handler, for use in framework.session.handler_id
 * - coatcheck.session_registry, autowired as SessionRegistry
 * - during a migration, a decorator of session.handler
 * - a listener that names the route for the contention report, and a panel of the profiler
 * - the commands coatcheck:status and coatcheck:locks
 *
 * A service is skipped if its Symfony component is not installed.
 */
final class CoatcheckExtension extends Extension
{
    /** @throws \Symfony\Component\Config\Definition\Exception\InvalidConfigurationException */
    public function load(array $configs, ContainerBuilder $container): void
    {
        $config = $this->processConfiguration(new Configuration(), $configs);
        // Symfony's own default, the project directory, is /app in the containers of many applications.
        $config['cache']['bucket'] ??= $config['session']['prefix'];
        $config['lock']['bucket'] ??= $config['session']['prefix'];
        $client = new Reference('coatcheck.client');
        $container->register('coatcheck.client', Client::class)
            ->setFactory([Client::class, 'connect'])->addArgument($config['dsn']);
        $container->setAlias(ClientInterface::class, 'coatcheck.client');
        $container->setAlias(Client::class, 'coatcheck.client');
        $container->setParameter('coatcheck.session.options', $config['session']);
        $container->setParameter('coatcheck.cache.bucket', $config['cache']['bucket']);
        $container->setParameter('coatcheck.cache.non_evictable_pools', $config['cache']['non_evictable_pools']);
        $container->register('coatcheck.request_resetter', RequestResetter::class)
            ->setPublic(true)->addTag('kernel.reset', ['method' => 'reset']);
        $container->register('coatcheck.route_listener', RouteListener::class)
            ->addTag('kernel.event_listener', ['event' => 'kernel.request', 'priority' => RouteListener::PRIORITY]);
        $container->register('coatcheck.wait_collector', WaitCollector::class)
            ->addTag('data_collector', ['id' => 'coatcheck', 'template' => '@Coatcheck/waits.html.twig']);
        if (class_exists(Command::class)) {
            foreach ([StatusCommand::class, LocksCommand::class] as $command) {
                $container->register($command, $command)->addArgument($client)->addTag('console.command');
            }
            $container->getDefinition(StatusCommand::class)->addArgument($config['migration']['stage'])
                ->addArgument($config['session']['prefix'])->addArgument($config['cache']['bucket']);
        }
        if (interface_exists(SemaphoreStoreInterface::class)) {
            $container->register('coatcheck.semaphore.store', SemaphoreStore::class)
                ->setFactory([DsnServiceFactory::class, 'createSemaphoreStore'])
                ->setArguments([$config['lock']['bucket'], $client]);
        }
        if (class_exists(AbstractAdapter::class)) {
            $bucket = self::requireBucket($config['cache']['bucket'], DsnServiceFactory::MISSING_CACHE_BUCKET);
            $maxLifetime = $config['cache']['max_lifetime'];
            self::addAdapter($container, 'coatcheck', CoatcheckAdapter::class, $bucket);
            self::addAdapter($container, 'coatcheck_tag_aware', CoatcheckTagAwareAdapter::class, $bucket, $maxLifetime);
        }
        self::addLocks($container, $config['lock']);
        if (class_exists(AbstractSessionHandler::class)) {
            self::addSessions($container, $config['session']['prefix']);
        }
        if ($config['migration']['stage'] !== null) {
            self::addMigration($container, $config['migration']);
        }
        if ($config['cache']['bucket'] === null) {
            $adapters = ['cache.adapter.coatcheck', 'cache.adapter.coatcheck_tag_aware'];
            self::rejectIfUsed($container, $adapters, DsnServiceFactory::MISSING_CACHE_BUCKET);
        }
        if ($config['lock']['bucket'] === null) {
            $stores = ['coatcheck.lock.store', 'coatcheck.lock.bound_store', 'coatcheck.semaphore.store'];
            self::rejectIfUsed($container, $stores, DsnServiceFactory::MISSING_LOCK_BUCKET);
        }
    }

    /**
     * The container reports the error of a service only if that service is used.
     *
     * @param list<string> $ids
     */
    private static function rejectIfUsed(ContainerBuilder $container, array $ids, string $error): void
    {
        foreach (array_filter($ids, $container->hasDefinition(...)) as $id) {
            $container->getDefinition($id)->addError($error);
        }
    }

    /** Returns an argument that is checked at runtime, when environment variables are known. */
    private static function requireBucket(mixed $bucket, string $error): Definition
    {
        return (new Definition('string', [$bucket, $error]))->setFactory([DsnServiceFactory::class, 'requireBucket']);
    }

    private static function addSessions(ContainerBuilder $container, mixed $prefix): void
    {
        $client = new Reference('coatcheck.client');
        $logger = new Reference('logger', ContainerInterface::NULL_ON_INVALID_REFERENCE);
        $requests = new Reference('request_stack', ContainerInterface::NULL_ON_INVALID_REFERENCE);
        $container->register('coatcheck.session_handler', CoatcheckSessionHandler::class)
            ->setArguments([$client, '%coatcheck.session.options%', $logger, $requests])
            ->addTag('monolog.logger', ['channel' => 'session']);
        $container->register('coatcheck.session_registry', SessionRegistry::class)
            ->setArguments([$client, $prefix === null ? null : (string) $prefix, $requests]);
        $container->setAlias(SessionRegistry::class, 'coatcheck.session_registry');
    }

    /** @param array{stage: mixed} $config */
    private static function addMigration(ContainerBuilder $container, array $config): void
    {
        $isKnownAtCompileTime = $container->resolveEnvPlaceholders($config['stage']) === $config['stage'];
        if ($isKnownAtCompileTime) {
            Stage::parseOptional($config['stage']); // a typo fails the deployment instead of its requests
        }
        $stage = (new Definition(Stage::class, [$config['stage']]))->setFactory([Stage::class, 'parseOptional']);
        $container->getDefinition('coatcheck.session_handler')->addArgument($stage);
        // As the innermost decorator, it stores the same bytes as either handler would on its own.
        $container->register('coatcheck.migration_handler', \SessionHandlerInterface::class)
            ->setDecoratedService('session.handler', null, PHP_INT_MAX)
            ->setFactory([DualWriteSessionHandler::class, 'wrap'])
            ->setArguments([
                $config['stage'],
                new Reference('.inner'),
                new ServiceClosureArgument(new Reference('coatcheck.session_handler')),
            ]);
    }

    /**
     * Registers an abstract adapter definition for cache pools to extend.
     *
     * @param class-string $class
     * @param mixed ...$arguments adapter-specific constructor arguments
     */
    private static function addAdapter(ContainerBuilder $container, string $name, string $class, mixed ...$arguments): void
    {
        $marshaller = new Reference('cache.default_marshaller', ContainerInterface::IGNORE_ON_INVALID_REFERENCE);
        $container->register("cache.adapter.$name", $class)
            ->setArguments([new AbstractArgument('client'), '', 0, $marshaller, ...$arguments])
            ->setAbstract(true)
            ->addMethodCall('setLogger', [new Reference('logger', ContainerInterface::IGNORE_ON_INVALID_REFERENCE)])
            ->addTag('cache.pool', [
                'provider' => 'coatcheck.client', 'clearer' => 'cache.default_clearer', 'reset' => 'reset',
            ])
            ->addTag('monolog.logger', ['channel' => 'cache']);
    }

    /** @param array<string, mixed> $config */
    private static function addLocks(ContainerBuilder $container, array $config): void
    {
        ['initial_ttl' => $initialTtl, 'max_wait' => $maxWait, 'bucket' => $bucket] = $config;
        $container->setParameter('coatcheck.lock.default', $config['default'] && class_exists(LockFactory::class));
        $container->setParameter('coatcheck.lock.arguments', [$initialTtl, $maxWait, $bucket]);
        $container->setParameter('coatcheck.lock.bucket', $bucket);
        if (!class_exists(LockFactory::class)) {
            return;
        }
        $client = new Reference('coatcheck.client');
        $bucket = self::requireBucket($bucket, DsnServiceFactory::MISSING_LOCK_BUCKET);
        $container->register('coatcheck.lock.store', CoatcheckStore::class)
            ->setArguments([$client, $initialTtl, $maxWait, $bucket]);
        $container->register('coatcheck.lock.bound_store', BoundCoatcheckStore::class)
            ->setArguments(['$client' => $client, '$maxWait' => $maxWait, '$bucket' => $bucket]);
        foreach (['', 'bound_'] as $kind) {
            $container->register("coatcheck.lock.{$kind}factory", LockFactory::class)
                ->addArgument(new Reference("coatcheck.lock.{$kind}store"))
                ->addMethodCall('setLogger', [new Reference('logger', ContainerInterface::IGNORE_ON_INVALID_REFERENCE)])
                ->addTag('monolog.logger', ['channel' => 'lock']);
        }
    }
}
