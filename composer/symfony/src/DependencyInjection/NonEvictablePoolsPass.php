<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\DependencyInjection;

use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Symfony\Component\Cache\Adapter\ChainAdapter;
use Symfony\Component\DependencyInjection\Compiler\CompilerPassInterface;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\Definition;
use Symfony\Component\DependencyInjection\Exception\InvalidArgumentException;

/**
 * Opts the pools that hold state out of eviction.
 *
 * @internal
 */
final class NonEvictablePoolsPass implements CompilerPassInterface
{
    /** Symfony derives these from cache.app. Losing an item would reset a limit, or a signal. */
    private const FRAMEWORK_POOLS = [
        'cache.rate_limiter',
        'cache.messenger.restart_workers_signal',
        'cache.scheduler',
        'cache.security_token_verifier',
        'security.authenticator.cache.expired_links',
    ];

    /** @throws InvalidArgumentException if a configured pool does not exist */
    public function process(ContainerBuilder $container): void
    {
        /** @var list<string> $configured */
        $configured = $container->getParameter('coatcheck.cache.non_evictable_pools');
        foreach ($configured as $name) {
            if (!$container->has($name)) {
                throw new InvalidArgumentException(
                    "The pool \"$name\" in \"coatcheck.cache.non_evictable_pools\" does not exist."
                );
            }
        }
        foreach (array_filter([...self::FRAMEWORK_POOLS, ...$configured], $container->has(...)) as $name) {
            $id = $container->has(".$name.inner") ? ".$name.inner" : $name; // tags: true wraps the pool
            self::disableEviction($container->findDefinition($id), $container);
        }
    }

    private static function disableEviction(Definition $pool, ContainerBuilder $container): void
    {
        $class = TagAwarePoolsPass::resolveClass($pool, $container);
        if ($class === CoatcheckAdapter::class || $class === CoatcheckTagAwareAdapter::class) {
            $pool->setArgument('$evictable', false);
        } elseif ($class === ChainAdapter::class) {
            foreach ($pool->getArgument(0) as $adapter) {
                self::disableEviction($adapter, $container);
            }
        }
    }
}
