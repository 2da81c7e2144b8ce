<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\DependencyInjection;

use Coatcheck\Symfony\Dsn;
use Symfony\Component\DependencyInjection\Compiler\CompilerPassInterface;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\Definition;
use Symfony\Component\DependencyInjection\Reference;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\SessionHandlerFactory;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\StoreFactory;

/**
 * Makes framework.lock and framework.session.handler_id accept coatcheck://. Symfony has a fixed
 * list of DSNs there, and reports another one only when the service is used.
 *
 * With `coatcheck.lock.default`, all services that use Symfony's LockFactory get coatcheck's locks.
 *
 * @internal
 */
final class FrameworkPass implements CompilerPassInterface
{
    public function process(ContainerBuilder $container): void
    {
        if ($container->getParameter('coatcheck.lock.default')) {
            foreach ([LockFactory::class, 'lock.factory', 'lock.default.factory'] as $id) {
                $container->removeDefinition($id);
                $container->setAlias($id, 'coatcheck.lock.factory');
            }
        }
        if ($container->hasParameter('session.save_path')) {
            $options = $container->getParameter('coatcheck.session.options');
            $options['save_path'] = $container->getParameter('session.save_path');
            $container->setParameter('coatcheck.session.options', $options);
        }
        $logger = new Reference('logger', ContainerBuilder::NULL_ON_INVALID_REFERENCE);
        $requests = new Reference('request_stack', ContainerBuilder::NULL_ON_INVALID_REFERENCE);
        foreach ($container->getDefinitions() as $definition) {
            match ($definition->getFactory()) {
                [StoreFactory::class, 'createStore'] => self::replace(
                    $definition,
                    'lockStore',
                    $container->getParameter('coatcheck.lock.arguments'),
                ),
                [SessionHandlerFactory::class, 'createHandler'] => self::replace(
                    $definition,
                    'sessionHandler',
                    [$container->getParameter('coatcheck.session.options'), $logger, $requests],
                ),
                default => null,
            };
        }
    }

    /** @param list<mixed> $arguments before those of Symfony's factory */
    private static function replace(Definition $definition, string $method, array $arguments): void
    {
        $definition->setFactory([Dsn::class, $method]);
        $definition->setArguments([...$arguments, ...array_values($definition->getArguments())]);
    }
}
