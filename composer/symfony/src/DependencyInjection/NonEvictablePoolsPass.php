<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\DependencyInjection;

use Coatcheck\Symfony\Cache\AdapterFactory;
use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Coatcheck\Symfony\Cache\NamespacePin;
use Symfony\Component\Cache\Adapter\ChainAdapter;
use Symfony\Component\Cache\Adapter\TagAwareAdapter;
use Symfony\Component\DependencyInjection\ChildDefinition;
use Symfony\Component\DependencyInjection\Compiler\CompilerPassInterface;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\Definition;
use Symfony\Component\DependencyInjection\Exception\InvalidArgumentException;
use Symfony\Component\DependencyInjection\Reference;

/**
 * Opts the pools that hold state out of eviction, and makes their items outlive a release.
 *
 * @internal
 */
final class NonEvictablePoolsPass implements CompilerPassInterface
{
    private const DEFAULT_SEED = '_%kernel.project_dir%.%kernel.container_class%';
    private const LIMITER_POOL = 'cache.rate_limiter';
    private const LIMITER_STORAGE = 'Symfony\Component\RateLimiter\Storage\CacheStorage';

    /** Symfony derives these from cache.app. Losing an item would reset a limit or a signal, or undo a logout. */
    public const FRAMEWORK_POOLS = [
        self::LIMITER_POOL,
        'cache.messenger.restart_workers_signal',
        'cache.scheduler',
        'cache.security',
        'cache.security_token_verifier',
        'security.authenticator.cache.expired_links',
    ];

    /** The classes and abstract services that keep state in a pool of the application's choice, and its position. */
    private const STATE_STORAGES = [
        self::LIMITER_STORAGE => 0,
        'security.authenticator.access_token.sender_constraint.dpop' => 1,
        'security.authenticator.expired_login_link_storage' => 0,
        'security.authenticator.oidc_login.ended_sessions' => 0,
        'Symfony\Component\Messenger\Transport\Serialization\ClaimCheckSerializer' => 1,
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
        $protectedIds = array_filter([...self::FRAMEWORK_POOLS, ...$configured], $container->has(...));
        foreach ($protectedIds as $name) {
            self::protect(self::findPoolId($name, $container), null, $name === self::LIMITER_POOL, $container);
        }
        foreach ($container->getDefinitions() as $id => $storage) {
            $kind = (string) ($storage instanceof ChildDefinition ? $storage->getParent() : $storage->getClass());
            $position = self::STATE_STORAGES[$kind] ?? null;
            $arguments = $position === null ? [] : $storage->getArguments();
            foreach (array_intersect_key($arguments, array_flip([(int) $position, "index_$position", '$pool', '$cache'])) as $key => $pool) {
                if ($pool instanceof Reference && $container->has((string) $pool) && !in_array((string) $pool, $protectedIds, true)) {
                    $arguments[$key] = self::registerView(".$id.pool", (string) $pool, $kind === self::LIMITER_STORAGE, $container) ?? $pool;
                    $storage->setArguments($arguments);
                }
            }
        }
    }

    /**
     * Registers a second adapter for the items of a pool, or returns null if it is not coatcheck's. The
     * pool itself stays evictable, because it may be shared with a cache, as cache.app is.
     */
    private static function registerView(string $id, string $poolName, bool $holdsRateLimits, ContainerBuilder $container): ?Reference
    {
        $poolId = self::findPoolId($poolName, $container);
        $view = clone $container->getDefinition($poolId);
        if (!self::protect($poolId, $view, $holdsRateLimits, $container)) {
            return null;
        }
        self::setOptions($container->getDefinition($poolId), ['$pin' => self::createPin($poolId, $container)], $container);
        $view->setPublic(false)->setTags(['kernel.reset' => [['method' => 'reset']]]);
        $container->setDefinition($id, $view);
        // Clearing the pool misses the view once their namespaces differ.
        if ($container->has('cache.global_clearer')) {
            $clearer = $container->findDefinition('cache.global_clearer');
            $key = $clearer instanceof ChildDefinition ? 'index_0' : 0;
            $pools = $clearer->getArguments()[$key] ?? [];
            $clearer->setArgument($key, $pools + [$id => new Reference($id, ContainerBuilder::IGNORE_ON_UNINITIALIZED_REFERENCE)]);
        }
        return new Reference($id);
    }

    /** Skips aliases, and the TagAwareAdapter that "tags: true" puts around a pool. */
    private static function findPoolId(string $name, ContainerBuilder $container): string
    {
        if ($container->hasAlias($name)) {
            return self::findPoolId((string) $container->getAlias($name), $container);
        }
        $pool = $container->getDefinition($name);
        $isWrapper = $pool->getClass() === TagAwareAdapter::class && $pool->getArgument(0) instanceof Reference;
        return $isWrapper ? self::findPoolId((string) $pool->getArgument(0), $container) : $name;
    }

    /** @return bool whether the pool uses coatcheck, or may at runtime */
    private static function protect(string $poolId, ?Definition $view, bool $holdsRateLimits, ContainerBuilder $container): bool
    {
        $options = ['$evictable' => false, '$pin' => self::createPin($poolId, $container), '$holdsRateLimits' => $holdsRateLimits];
        return self::setOptions($view ?? $container->getDefinition($poolId), $options, $container);
    }

    /** Returns null if the application has chosen the pool's namespace, or the seed. */
    private static function createPin(string $poolId, ContainerBuilder $container): ?Definition
    {
        $pool = $container->getDefinition($poolId);
        $attributes = [];
        foreach (self::listLineage($pool, $container) as $definition) {
            $attributes += $definition->getTag('cache.pool')[0] ?? [];
        }
        $parameters = $container->getParameterBag();
        $seed = $parameters->has('cache.prefix.seed') ? '%cache.prefix.seed%' : self::DEFAULT_SEED;
        $hasDefaultSeed = $parameters->resolveValue($seed) === $parameters->resolveValue(self::DEFAULT_SEED);
        if (!$hasDefaultSeed || !$pool->hasTag('cache.pool') || isset($attributes['namespace'])) {
            return null;
        }
        $class = TagAwarePoolsPass::resolveClass($pool, $container);
        return new Definition(NamespacePin::class, [$attributes['name'] ?? $poolId, $class, '%kernel.container_class%', '%kernel.project_dir%']);
    }

    /**
     * @param array<string, mixed> $options named arguments of CoatcheckAdapter
     * @return bool whether the pool uses coatcheck, or may at runtime
     */
    private static function setOptions(Definition $pool, array $options, ContainerBuilder $container): bool
    {
        $class = TagAwarePoolsPass::resolveClass($pool, $container);
        if ($class === ChainAdapter::class) {
            return self::setOptionsOfMembers($pool, $options, $container);
        }
        if ($class === CoatcheckTagAwareAdapter::class) {
            unset($options['$holdsRateLimits']);
        }
        $isAdapter = $class === CoatcheckAdapter::class || $class === CoatcheckTagAwareAdapter::class;
        $target = $isAdapter ? $pool : self::detachAdapterFactory($pool, $container);
        if ($target === null) {
            return false;
        }
        if ($options['$pin'] instanceof Definition) {
            $options['$pin'] = (clone $options['$pin'])->addArgument($pool->getArgument(1));
        }
        $target->setArguments(array_replace($target->getArguments(), $options));
        return true;
    }

    /** Gives the pool its own copy of its AdapterFactory, if it has or inherits one. */
    private static function detachAdapterFactory(Definition $pool, ContainerBuilder $container): ?Definition
    {
        foreach (self::listLineage($pool, $container) as $definition) {
            $factory = $definition->getFactory()[0] ?? null;
            if ($factory instanceof Definition && $factory->getClass() === AdapterFactory::class) {
                $factory = clone $factory;
                $pool->setFactory([$factory, 'createAdapter']);
                return $factory;
            }
        }
        return null;
    }

    /** @param array<string, mixed> $options */
    private static function setOptionsOfMembers(Definition $chain, array $options, ContainerBuilder $container): bool
    {
        $usesCoatcheck = false;
        $members = $chain->getArgument(0);
        foreach ($members as $i => $member) {
            $member = $member instanceof Reference ? $container->findDefinition((string) $member) : $member; // since Symfony 8.2
            $member = $member instanceof Definition ? clone $member : null; // the view of a pool shares it
            if ($member !== null && self::setOptions($member, $options, $container)) {
                $members[$i] = $member;
                $usesCoatcheck = true;
            }
        }
        $chain->replaceArgument(0, $members);
        return $usesCoatcheck;
    }

    /** @return list<Definition> the definition and its ancestors */
    private static function listLineage(Definition $definition, ContainerBuilder $container): array
    {
        $parent = $definition instanceof ChildDefinition ? $container->findDefinition($definition->getParent()) : null;
        return [$definition, ...($parent === null ? [] : self::listLineage($parent, $container))];
    }
}
