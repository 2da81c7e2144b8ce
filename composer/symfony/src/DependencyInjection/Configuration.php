<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\DependencyInjection;

use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Symfony\Component\Config\Definition\Builder\ArrayNodeDefinition;
use Symfony\Component\Config\Definition\Builder\TreeBuilder;
use Symfony\Component\Config\Definition\ConfigurationInterface;

/**
 * Defines the `coatcheck` configuration tree.
 */
final class Configuration implements ConfigurationInterface
{
    public function getConfigTreeBuilder(): TreeBuilder
    {
        $tree = new TreeBuilder('coatcheck');
        /** @var ArrayNodeDefinition $root */
        $root = $tree->getRootNode();
        $root->children()->scalarNode('dsn')
            ->info('The daemon socket, with options for Client::connect() in the query; default: coatcheck.socket in php.ini.')
            ->defaultNull();
        $root->append(self::createCacheNode())->append(self::createLockNode())->append(self::createSessionNode());
        $root->append(self::createMigrationNode());
        return $tree;
    }

    private static function createCacheNode(): ArrayNodeDefinition
    {
        $section = self::createSection('cache');
        $section->children()->scalarNode('bucket')
            ->info('Bucket name prefix. Must be unique among the applications that share a daemon; default: session.prefix.')
            ->defaultNull();
        $section->children()->integerNode('max_lifetime')
            ->info('Maximum lifetime of an item in a tag-aware pool, in seconds.')
            ->defaultValue(CoatcheckTagAwareAdapter::DEFAULT_MAX_LIFETIME)->min(1);
        $section->children()->arrayNode('non_evictable_pools')
            ->info("Pools whose items a full daemon must not evict, in addition to Symfony's own pools of state.")
            ->scalarPrototype();
        return $section;
    }

    private static function createLockNode(): ArrayNodeDefinition
    {
        $section = self::createSection('lock');
        $section->children()->booleanNode('default')
            ->info('Use coatcheck for the default LockFactory (lock.factory).')->defaultFalse();
        $section->children()->floatNode('initial_ttl')
            ->info('TTL of a lock until it is first refreshed, in seconds.')->defaultValue(300.0)->min(0.001);
        $section->children()->scalarNode('max_wait')
            ->info('Timeout for blocking acquisitions, in seconds; null waits indefinitely.')->defaultNull()
            ->validate()
                ->ifTrue(static fn (mixed $seconds): bool => $seconds !== null && !is_numeric($seconds))
                ->thenInvalid('Expected a number of seconds or null, got %s.')
            ->end();
        $section->children()->scalarNode('bucket')
            ->info('Namespace for locks and semaphores. Must be unique among the applications that share a daemon; '
                . 'default: session.prefix.')
            ->defaultNull();
        return $section;
    }

    private static function createSessionNode(): ArrayNodeDefinition
    {
        $section = self::createSection('session');
        $info = [
            'prefix' => 'Session namespace; required for the session handler. It must be unique among the applications '
                . 'that share a daemon, and the same in every release and on every host.',
            'ttl' => 'Lifetime in seconds; default: session.gc_maxlifetime.',
            'locking' => 'true: lock the session; merge: no locking, and concurrent changes outside merge_keys '
                . 'conflict; false: no locking, and the last write wins. Default: coatcheck.session_locking in php.ini.',
            'lock_lease' => 'Seconds until the lock expires if the host of its holder fails; default: '
                . 'coatcheck.lock_lease in php.ini.',
            'lock_wait' => 'Maximum time to wait for the lock, in seconds; default: coatcheck.lock_wait in php.ini.',
            'lock_failure' => 'Behavior when lock_wait is exceeded: unlocked, readonly or fail; default: '
                . 'coatcheck.lock_failure in php.ini.',
            'label_key' => "The session attribute that identifies the user; default: the firewall's user identifier.",
        ];
        foreach ($info as $name => $text) {
            $section->children()->scalarNode($name)->info($text)->defaultNull();
        }
        $section->children()->variableNode('merge_keys')
            ->info('Session attributes that are independent of all others, such as [last_seen, "uploads.*"].')
            ->defaultValue([]);
        $section->children()->variableNode('firewall_contexts')
            ->info('The firewall contexts whose user labels the session, in order of precedence; default: all.')
            ->defaultNull();
        return $section;
    }

    private static function createMigrationNode(): ArrayNodeDefinition
    {
        $section = self::createSection('migration');
        // Scalar nodes would reject an optional environment variable, as in %env(default::STAGE)%.
        $section->children()->variableNode('stage')
            ->info('Writes sessions both to framework.session.handler_id and to coatcheck. trial: read the old store, '
                . 'and give up on coatcheck after 50 ms; shadow: read the old store; live: read coatcheck.')
            ->defaultNull();
        return $section;
    }

    private static function createSection(string $name): ArrayNodeDefinition
    {
        /** @var ArrayNodeDefinition $section */
        $section = (new TreeBuilder($name))->getRootNode();
        $section->addDefaultsIfNotSet();
        return $section;
    }
}
