<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\DependencyInjection;

use Coatcheck\Symfony\Cache\AdapterFactory;
use Coatcheck\Symfony\DsnServiceFactory;
use Symfony\Component\Cache\Adapter\AbstractAdapter;
use Symfony\Component\Config\Definition\Exception\InvalidConfigurationException;
use Symfony\Component\DependencyInjection\ChildDefinition;
use Symfony\Component\DependencyInjection\Compiler\CompilerPassInterface;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\Definition;
use Symfony\Component\DependencyInjection\Reference;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\SessionHandlerFactory;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\StoreFactory as LockStoreFactory;
use Symfony\Component\Semaphore\Store\StoreFactory as SemaphoreStoreFactory;

/**
 * Adds coatcheck:// support to cache providers, framework.lock, framework.semaphore and
 * framework.session.handler_id by replacing Symfony's factories, whose lists of DSN schemes are not
 * extensible.
 *
 * Also replaces the store of the default LockFactory if `coatcheck.lock.default` is enabled.
 *
 * @internal
 */
final class FrameworkPass implements CompilerPassInterface
{
    public function process(ContainerBuilder $container): void
    {
        if ($container->getParameter('coatcheck.lock.default')) {
            self::replaceDefaultLockStore($container);
        }
        $logger = new Reference('logger', ContainerBuilder::NULL_ON_INVALID_REFERENCE);
        $requests = new Reference('request_stack', ContainerBuilder::NULL_ON_INVALID_REFERENCE);
        foreach ($container->getDefinitions() as $definition) {
            match ($definition->getFactory()) {
                [AbstractAdapter::class, 'createAdapter'] => $definition->setFactory(
                    [new Definition(AdapterFactory::class, ['%coatcheck.cache.bucket%']), 'createAdapter'],
                ),
                [AbstractAdapter::class, 'createConnection'] => self::replaceFactory($definition, 'createCacheConnection'),
                [SemaphoreStoreFactory::class, 'createStore'] => self::replaceFactory(
                    $definition,
                    'createSemaphoreStore',
                    ['%coatcheck.lock.bucket%'],
                ),
                [LockStoreFactory::class, 'createStore'] => self::replaceFactory(
                    $definition,
                    'createLockStore',
                    $container->getParameter('coatcheck.lock.arguments'),
                ),
                [SessionHandlerFactory::class, 'createHandler'] => self::replaceFactory(
                    $definition,
                    'createSessionHandler',
                    ['%coatcheck.session.options%', $logger, $requests, SessionPass::findMarshaller($container)],
                ),
                default => null,
            };
        }
    }

    /** A coatcheck DSN in framework.lock stays in effect, because it can name another daemon or bucket. */
    private static function replaceDefaultLockStore(ContainerBuilder $container): void
    {
        $store = $container->hasDefinition('lock.default.factory')
            ? $container->findDefinition((string) $container->getDefinition('lock.default.factory')->getArgument(0))
            : null;
        if ($store instanceof ChildDefinition && $store->getParent() === 'lock.store.combined.abstract') {
            throw new InvalidConfigurationException('"coatcheck.lock.default" would replace the several stores of '
                . '"framework.lock". Remove "coatcheck.lock.default", and list a coatcheck:// DSN among them.');
        }
        if ($store?->getFactory() === [LockStoreFactory::class, 'createStore']) {
            $connection = new Definition('mixed', [$store->getArgument(0), new Reference('coatcheck.client')]);
            $store->replaceArgument(0, $connection->setFactory([DsnServiceFactory::class, 'chooseLockConnection']));
            return;
        }
        foreach ([LockFactory::class, 'lock.factory', 'lock.default.factory'] as $id) {
            $container->removeDefinition($id);
            $container->setAlias($id, 'coatcheck.lock.factory');
        }
    }

    /** @param list<mixed> $arguments prepended to the original factory arguments */
    private static function replaceFactory(Definition $definition, string $method, array $arguments = []): void
    {
        if ($definition->isAbstract() && $arguments !== []) {
            return; // its children replace arguments by their position
        }
        /** @var array{class-string, string} $factory */
        $factory = $definition->getFactory();
        $original = $definition->getArguments();
        foreach ((new \ReflectionMethod(...$factory))->getParameters() as $position => $parameter) {
            if (array_key_exists("\$$parameter->name", $original)) {
                $original[$position] = $original["\$$parameter->name"];
                unset($original["\$$parameter->name"]);
            }
        }
        ksort($original);
        $definition->setFactory([DsnServiceFactory::class, $method]);
        $definition->setArguments([...$arguments, ...array_values($original)]);
    }
}
