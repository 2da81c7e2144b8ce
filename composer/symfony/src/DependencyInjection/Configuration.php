<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\DependencyInjection;

use Coatcheck\Client\Client;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Symfony\Component\Config\Definition\Builder\ArrayNodeDefinition;
use Symfony\Component\Config\Definition\Builder\TreeBuilder;
use Symfony\Component\Config\Definition\ConfigurationInterface;

/**
 * The settings under `coatcheck:`.
 */
final class Configuration implements ConfigurationInterface
{
    public function getConfigTreeBuilder(): TreeBuilder
    {
        $tree = new TreeBuilder('coatcheck');
        $root = $tree->getRootNode();
        $root->children()->scalarNode('dsn')
            ->info('The socket of the daemon, with options of Coatcheck\Client\Client::connect() as its query.')
            ->defaultValue('coatcheck://' . Client::DEFAULT_SOCKET)->cannotBeEmpty();
        $root->append(self::cache())->append(self::lock())->append(self::session());
        return $tree;
    }

    private static function cache(): ArrayNodeDefinition
    {
        $section = self::section('cache');
        $section->children()->scalarNode('bucket')
            ->info('Prefix of the names of the buckets. Each application that uses the daemon needs its own.')
            ->defaultValue(CoatcheckAdapter::DEFAULT_BUCKET)->cannotBeEmpty();
        $section->children()->integerNode('max_lifetime')
            ->info('Longest lifetime of a tagged item, in seconds.')
            ->defaultValue(CoatcheckTagAwareAdapter::DEFAULT_MAX_LIFETIME)->min(1);
        return $section;
    }

    private static function lock(): ArrayNodeDefinition
    {
        $section = self::section('lock');
        $section->children()->booleanNode('default')
            ->info("Make LockFactory and Symfony's own lock.factory use coatcheck.lock.store.")->defaultFalse();
        $section->children()->floatNode('initial_ttl')
            ->info('Lease of a lock until its own TTL is set, in seconds.')->defaultValue(300.0)->min(0.001);
        $section->children()->scalarNode('max_wait')
            ->info('Longest wait of a blocking acquisition, in seconds; null: no limit.')->defaultNull()
            ->validate()
                ->ifTrue(static fn (mixed $seconds): bool => $seconds !== null && !is_numeric($seconds))
                ->thenInvalid('must be a number of seconds or null, not %s')
            ->end();
        $section->children()->scalarNode('bucket')
            ->info('Bucket of the locks. Each application that uses the daemon can have its own.')->defaultValue('');
        return $section;
    }

    private static function session(): ArrayNodeDefinition
    {
        $section = self::section('session');
        $info = [
            'prefix' => 'Session namespace; default: the session directory. Set it if that differs between releases or hosts.',
            'ttl' => 'Lifetime in seconds; default: session.gc_maxlifetime.',
            'locking' => 'true: one request of a session at a time; merge: all at the same time, and concurrent changes conflict unless they are to merge_keys; false: all at the same time, and the last one wins.',
            'merge_keys' => 'Session attributes that are independent of all others, such as [last_seen, "uploads.*"].',
            'lock_lease' => 'Seconds after which a lock is free if its host has failed.',
            'lock_wait' => 'Longest wait for the lock, in seconds.',
            'lock_failure' => 'What happens without the lock after that wait: unlocked, readonly or fail.',
        ];
        foreach (['prefix' => null] + SessionOptions::DEFAULTS as $name => $default) {
            $section->children()->node($name, is_array($default) ? 'variable' : 'scalar')
                ->info($info[$name])->defaultValue($default);
        }
        return $section;
    }

    private static function section(string $name): ArrayNodeDefinition
    {
        $section = (new TreeBuilder($name))->getRootNode();
        $section->addDefaultsIfNotSet();
        return $section;
    }
}
