<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\DependencyInjection;

use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Symfony\Component\DependencyInjection\ChildDefinition;
use Symfony\Component\DependencyInjection\Compiler\CompilerPassInterface;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\DependencyInjection\Definition;

/**
 * Removes the redundant TagAwareAdapter that FrameworkBundle wraps around coatcheck's tag-aware
 * pools. The bundle recognizes only its Redis adapter as natively tag-aware.
 *
 * @internal
 */
final class TagAwarePoolsPass implements CompilerPassInterface
{
    public function process(ContainerBuilder $container): void
    {
        foreach (array_keys($container->findTaggedServiceIds('cache.pool')) as $id) {
            $pool = $container->getDefinition($id);
            if ($pool->isAbstract() || self::resolveClass($pool, $container) !== CoatcheckTagAwareAdapter::class) {
                continue;
            }
            $wrapperId = match (true) {
                $id === 'cache.app' => 'cache.app.taggable',
                preg_match('/^\.(.+)\.inner$/', $id, $match) === 1 => $match[1], // tags: true
                default => ".$id.taggable",
            };
            if (!$container->hasDefinition($wrapperId)) {
                continue;
            }
            $wrapper = $container->getDefinition($wrapperId);
            // cache:pool:invalidate-tags finds the pools by this tag.
            foreach ($wrapper->getTag('cache.taggable') as $attributes) {
                $pool->addTag('cache.taggable', $attributes);
            }
            $container->setAlias($wrapperId, $id)->setPublic($wrapper->isPublic());
        }
    }

    /** Returns the class of a pool, which it may inherit from its adapter. */
    public static function resolveClass(Definition $pool, ContainerBuilder $container): ?string
    {
        while ($pool instanceof ChildDefinition && $pool->getClass() === null) {
            $pool = $container->findDefinition($pool->getParent());
        }
        return $pool->getClass();
    }
}
