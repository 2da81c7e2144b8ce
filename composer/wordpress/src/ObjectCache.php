<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

// phpcs:disable PSR1.Methods.CamelCapsMethodName -- must match WP_Object_Cache

/**
 * WordPress's object cache: a per-request local cache in front of the daemon.
 *
 * Guarantees:
 * - A value is fetched when it is first requested, never earlier. Misses are not cached.
 * - The daemon has acknowledged a write when the method returns.
 * - add, replace, incr and decr are atomic.
 * - Concurrent updates of autoloaded options do not undo each other (see AllOptions).
 * - A request cannot cache an option as missing while another creates it (see NotOptions).
 * - It holds only values of this database, and is flushed after a missed write (see CacheSelector).
 * - A slow reader cannot put back a row that another request has invalidated (see Fills).
 * - A transaction leaves no stale row behind, and leaves locks alone (see Transaction).
 * - A flush applies to all sites of a network, and to no other installation or group.
 * - If the daemon stays unavailable, the request fails. In graceful mode, it continues with its
 *   local cache instead (see Connection).
 *
 * As with every object cache, repeated reads are served locally unless they pass $force. Like
 * core, the public methods accept arguments of any type and convert them.
 */
#[\AllowDynamicProperties] // importers reset properties that other cache implementations declare
final class ObjectCache
{
    private const FEATURES = [
        'add_multiple', 'set_multiple', 'get_multiple', 'delete_multiple', 'flush_runtime', 'flush_group',
    ];

    /** The local group that holds the local caches of the other sites, indexed by site ID. */
    private const OTHER_SITES = 'coatcheck-other-sites';

    /**
     * The local cache, indexed by group and key. Callers may reset or unset it to free memory, so
     * no other property may hold cached values.
     *
     * Objects are cloned on write and on read, so callers cannot mutate a cached object.
     *
     * It has no declared type, because PHP can crash on unsetting a nested element of an unset typed property.
     *
     * @var array<array-key, array<array-key, mixed>>|null
     */
    public $cache = [];
    public int $cache_hits = 0;
    public int $cache_misses = 0;

    /** @var array<array-key, true> groups shared across a multisite network */
    public array $global_groups = [];

    /**
     * Batcache Manager reads this property of the memcached drop-in. It has no effect here, because
     * every persistent group is shared by all hosts.
     *
     * @var array<array-key, string>
     */
    public array $no_remote_groups = [];

    /** Core exposes these two properties through __get(). */
    public readonly bool $multisite;
    public string $blog_prefix;

    /** @var array<array-key, true> */
    private array $nonPersistentGroups = [];

    private readonly Connection $connection;
    private readonly AllOptions $allOptions;
    private readonly NotOptions $notOptions;
    private readonly Codec $codec;
    private readonly Fills $fills;

    /**
     * @param Connection|null $connection null to read all settings from wp-config.php
     * @param int|null $site the current site ID on multisite, otherwise null
     * @param int $maxLifetimeSeconds the maximum TTL; 0 for no limit
     */
    public function __construct(
        ?Connection $connection = null,
        private ?int $site = null,
        private int $maxLifetimeSeconds = 0,
    ) {
        $isFromEnvironment = $connection === null;
        if ($connection === null) {
            $settings = Settings::fromEnvironment();
            $connection = new Connection($settings);
            // get_current_blog_id() needs absint(), which advanced-cache.php does not have yet.
            $this->site = is_multisite() ? abs((int) ($GLOBALS['blog_id'] ?? 1)) : null;
            $this->maxLifetimeSeconds = $settings->maxLifetimeSeconds;
            $this->add_non_persistent_groups($settings->ignoredGroups);
            $this->global_groups = array_fill_keys($settings->globalGroups, true);
        }
        $this->connection = $connection;
        $this->allOptions = new AllOptions();
        $this->notOptions = new NotOptions();
        $this->codec = new Codec();
        $this->fills = new Fills();
        $this->multisite = $this->site !== null;
        $this->blog_prefix = $this->multisite ? "$this->site:" : '';
        if ($isFromEnvironment) {
            $GLOBALS['wp_object_cache'] ??= $this; // the error page uses the cache
            $connection->selectCache();
        }
    }

    /** Stores a value unless the key exists. $expire is a TTL in seconds; 0 means no expiry. */
    public function add(mixed $key, mixed $data, mixed $group = 'default', mixed $expire = 0): bool
    {
        return $this->validateKey($key, __FUNCTION__) && $this->add_multiple([$key => $data], $group, $expire)[$key];
    }

    /**
     * @param array<array-key, mixed> $data
     * @return array<array-key, bool>
     */
    public function add_multiple(array $data, mixed $group = '', mixed $expire = 0): array
    {
        return function_exists('wp_suspend_cache_addition') && wp_suspend_cache_addition()
            ? array_fill_keys(array_keys($data), false)
            : $this->store(WriteMode::Add, $data, $group, (int) $expire);
    }

    /** Stores a value only if the key exists. */
    public function replace(mixed $key, mixed $data, mixed $group = 'default', mixed $expire = 0): bool
    {
        return $this->validateKey($key, __FUNCTION__) && $this->store(WriteMode::Replace, [$key => $data], $group, (int) $expire)[$key];
    }

    public function set(mixed $key, mixed $data, mixed $group = 'default', mixed $expire = 0): bool
    {
        return $this->validateKey($key, __FUNCTION__) && $this->set_multiple([$key => $data], $group, $expire)[$key];
    }

    /**
     * @param array<array-key, mixed> $data
     * @return array<array-key, bool>
     */
    public function set_multiple(array $data, mixed $group = '', mixed $expire = 0): array
    {
        return $this->store(WriteMode::Set, $data, $group, (int) $expire);
    }

    /**
     * @param bool $force bypass the local cache
     * @param bool|null $found set to whether the key exists, to tell a miss from a stored false
     * @return mixed the value, or false on a miss
     */
    public function get(mixed $key, mixed $group = 'default', mixed $force = false, mixed &$found = null): mixed
    {
        // Hot path: a request makes thousands of local reads, so avoid method calls here.
        if (!$force && (is_string($key) || is_int($key))) {
            $value = $this->cache[$group ?: 'default'][$key] ?? null;
            if ($value !== null) {
                $found = true;
                ++$this->cache_hits;
                return is_object($value) ? clone $value : $value;
            }
        }
        if (!$this->validateKey($key, __FUNCTION__)) {
            return false;
        }
        $values = $this->fetch([$key], $group, (bool) $force);
        $found = $values !== [];
        return $found ? $values[$key] : false;
    }

    /**
     * @param iterable<mixed> $keys
     * @return array<array-key, mixed>
     */
    public function get_multiple(mixed $keys, mixed $group = 'default', mixed $force = false): array
    {
        $values = [];
        $validKeys = [];
        foreach (is_iterable($keys) ? $keys : (array) $keys as $key) {
            $values[$key ?? ''] = false;
            if ($this->validateKey($key, 'get')) {
                $validKeys[$key] = $key;
            }
        }
        return array_replace($values, $this->fetch($validKeys, $group, (bool) $force));
    }

    public function delete(mixed $key, mixed $group = 'default', mixed $deprecated = false): bool
    {
        return $this->validateKey($key, __FUNCTION__) && $this->delete_multiple([$key], $group)[$key];
    }

    /**
     * @param array<array-key, mixed> $keys
     * @return array<array-key, bool>
     */
    public function delete_multiple(array $keys, mixed $group = ''): array
    {
        $group = self::normalizeGroup($group);
        $deleted = [];
        foreach ($keys as $key) {
            $deleted[$key ?? ''] = false;
        }
        $keys = array_keys(array_flip(array_filter($keys, fn (mixed $key): bool => $this->validateKey($key, 'delete'))));
        foreach ($keys as $key) {
            $deleted[$key] = $this->has($group, $key);
            unset($this->cache[$group][$key]);
        }
        return $this->isPersistent($group) ? array_replace($deleted, $this->keyspaceFor($group)->delete($keys) ?? []) : $deleted;
    }

    /** @return int|float|false the new value, clamped at 0; false if the key does not exist */
    public function incr(mixed $key, mixed $offset = 1, mixed $group = 'default'): int|float|false
    {
        $group = self::normalizeGroup($group);
        if (!$this->validateKey($key, __FUNCTION__)) {
            return false;
        }
        $offset = (int) $offset;
        $new = $this->isPersistent($group) ? $this->keyspaceFor($group)->increment($key, $offset) : null;
        if ($new === null && $this->has($group, $key)) {
            $new = Keyspace::sum($this->cache[$group][$key], $offset);
        }
        if ($new === null || $new === false) {
            unset($this->cache[$group][$key]);
            return false;
        }
        $this->cache[$group][$key] = $new;
        return $new;
    }

    public function decr(mixed $key, mixed $offset = 1, mixed $group = 'default'): int|float|false
    {
        return $this->validateKey($key, __FUNCTION__) ? $this->incr($key, -max((int) $offset, -PHP_INT_MAX), $group) : false;
    }

    /**
     * Flushes all sites.
     *
     * @return bool whether the daemon acknowledged the flush
     */
    public function flush(): bool
    {
        $this->restart();
        return $this->flushDaemon(null);
    }

    /** Starts a worker's next job like a new request. */
    public function flush_runtime(): bool
    {
        $this->connection->revalidateSelection();
        $this->restart();
        return true;
    }

    /** Flushes a group on all sites, like the core cache. */
    public function flush_group(mixed $group): bool
    {
        $group = self::normalizeGroup($group);
        $this->forgetGroup($group);
        return !$this->isPersistent($group) || $this->flushDaemon($group);
    }

    /**
     * Deletes entries locally and in the daemon, unnoticed by the open transaction.
     *
     * @internal
     */
    public function invalidate(StaleEntries $stale): void
    {
        $this->forget($stale);
        $calls = [];
        foreach ($stale->keys as $site => $groups) {
            foreach (array_filter($groups) as $group => $keys) {
                array_push($calls, ...$this->keyspaceFor((string) $group, (string) $site)->buildDeletes(array_keys($keys)));
            }
        }
        if ($calls !== []) {
            $this->connection->send($calls);
        }
        foreach ($stale->flushes as $group) {
            $this->connection->flush($group);
        }
    }

    /**
     * Removes entries from the local cache.
     *
     * @internal
     */
    public function forget(StaleEntries $stale): void
    {
        foreach ($stale->keys as $site => $groups) {
            foreach ($groups as $group => $keys) {
                foreach (array_keys($keys) as $key) {
                    if ($site === Keyspace::SHARED || $site === $this->site) {
                        unset($this->cache[$group][$key]);
                    } else {
                        unset($this->cache[self::OTHER_SITES][$site][$group][$key]);
                    }
                }
            }
        }
        foreach ($stale->flushes as $group) {
            if ($group === null) {
                $this->cache = array_intersect_key($this->cache ?? [], $this->nonPersistentGroups);
            } else {
                $this->forgetGroup($group);
            }
        }
    }

    public function supports(mixed $feature): bool
    {
        return in_array($feature, self::FEATURES); // core compares loosely
    }

    public function close(): bool
    {
        return true;
    }

    /** @param string|array<array-key, string> $groups groups to share across the network */
    public function add_global_groups(mixed $groups): void
    {
        $this->global_groups += array_fill_keys((array) $groups, true);
        // Core calls this once the database is connected, but not wp_cache_init() if db.php has started the cache.
        if ($this->connection->isSelectionOutdated()) {
            $this->cache = [];
            $this->connection->selectCache();
        }
    }

    /** @param string|array<array-key, string> $groups groups to cache only locally */
    public function add_non_persistent_groups(mixed $groups): void
    {
        $this->nonPersistentGroups += array_fill_keys((array) $groups, true);
    }

    public function switch_to_blog(mixed $blog_id): void
    {
        $site = (int) $blog_id;
        if ($this->site === null || $this->site === $site) {
            return;
        }
        $sharedGroups = $this->global_groups + [self::OTHER_SITES => true];
        $previous = array_diff_key($this->cache ?? [], $sharedGroups);
        $this->cache = array_intersect_key($this->cache ?? [], $sharedGroups) + ($this->cache[self::OTHER_SITES][$site] ?? []);
        $this->cache[self::OTHER_SITES][$this->site] = $previous;
        unset($this->cache[self::OTHER_SITES][$site]);
        $this->site = $site;
        $this->blog_prefix = "$site:";
    }

    /** Clears non-global groups from the local cache. Deprecated in core since WordPress 3.5. */
    public function reset(): void
    {
        $this->cache = array_intersect_key($this->cache ?? [], $this->global_groups);
    }

    /**
     * @param iterable<mixed> $keys
     * @param string|array<array-key, string> $salt
     * @return array<array-key, mixed>
     */
    public function get_multiple_salted(mixed $keys, mixed $group, mixed $salt): array
    {
        return array_map(static fn ($value) => self::unwrapSalted($value, $salt), $this->get_multiple($keys, $group));
    }

    /** @param string|array<array-key, string> $salt */
    public function get_salted(mixed $key, mixed $group, mixed $salt): mixed
    {
        return self::unwrapSalted($this->get($key, $group), $salt);
    }

    /**
     * @param iterable<array-key, mixed> $data
     * @param string|array<array-key, string> $salt
     * @return array<array-key, bool>
     */
    public function set_multiple_salted(mixed $data, mixed $group, mixed $salt, mixed $expire = 0): array
    {
        $salted = [];
        foreach ($data as $key => $value) {
            $salted[$key] = ['data' => $value, 'salt' => self::normalizeSalt($salt)];
        }
        return $this->set_multiple($salted, $group, $expire);
    }

    /** @param string|array<array-key, string> $salt */
    public function set_salted(mixed $key, mixed $data, mixed $group, mixed $salt, mixed $expire = 0): bool
    {
        return $this->validateKey($key, 'set') && $this->set_multiple_salted([$key => $data], $group, $salt, $expire)[$key];
    }

    /**
     * Returns statistics for the current request.
     *
     * @return array{hits: int, misses: int, round_trips: int, error: string|null}
     */
    public function info(): array
    {
        return [
            'hits' => $this->cache_hits,
            'misses' => $this->cache_misses,
            'round_trips' => $this->connection->roundTrips,
            'error' => $this->connection->error(),
        ];
    }

    /** Prints statistics for the current request as HTML, like the core cache. */
    public function stats(): void
    {
        printf(
            '<p><strong>Cache hits:</strong> %d<br><strong>Cache misses:</strong> %d<br>'
                . '<strong>Round trips to coatcheck:</strong> %d</p><ul>',
            $this->cache_hits,
            $this->cache_misses,
            $this->connection->roundTrips,
        );
        $groups = $this->cache ?? [];
        ksort($groups);
        foreach ($groups as $group => $values) {
            printf(
                '<li><strong>Group:</strong> %s (%d), %.1f KiB</li>',
                htmlspecialchars((string) $group),
                count($values),
                strlen((string) $this->codec->encode($values)) / 1024,
            );
        }
        echo '</ul>';
    }

    /**
     * Returns values of one group, from the local cache if possible, otherwise from the daemon.
     *
     * @param array<array-key, array-key> $keys distinct, valid keys
     * @return array<array-key, mixed> the existing values by key
     */
    private function fetch(array $keys, mixed $group, bool $force): array
    {
        $group = self::normalizeGroup($group);
        if ($this->isPersistent($group)) {
            $this->load($keys, $group, $force);
        }
        $values = [];
        foreach ($keys as $key) {
            if ($this->has($group, $key)) {
                $value = $this->cache[$group][$key];
                $values[$key] = is_object($value) ? clone $value : $value;
            }
        }
        $this->cache_hits += count($values);
        $this->cache_misses += count($keys) - count($values);
        return $values;
    }

    /**
     * Loads entries that are missing from the local cache.
     *
     * @param array<array-key, array-key> $keys
     * @param bool $force also reload entries that are cached locally
     */
    private function load(array $keys, string $group, bool $force): void
    {
        $keys = array_values($force ? $keys : array_filter($keys, fn (int|string $key): bool => !$this->has($group, $key)));
        if ($keys === []) {
            return;
        }
        $this->connection->revalidateSelectionIfDue();
        $keyspace = $this->keyspaceFor($group);
        foreach ($keyspace->load($keys, $force, $this->cache[$group] ?? []) as $key => $value) {
            if (WriteWatcher::current()?->transactions->open()?->hasOutdated($keyspace, $key)) {
                continue;
            }
            if ($value === null) {
                unset($this->cache[$group][$key]);
            } else {
                $this->cache[$group][$key] = $value[0];
            }
        }
    }

    /**
     * @param array<array-key, mixed> $data
     * @return array<array-key, bool>
     */
    private function store(WriteMode $mode, array $data, mixed $group, int $expire): array
    {
        $group = self::normalizeGroup($group);
        $stored = array_fill_keys(array_keys($data), false);
        $method = $mode === WriteMode::Add ? 'add' : 'set';
        $data = array_filter($data, fn (int|string $key): bool => $this->validateKey($key, $method), ARRAY_FILTER_USE_KEY);
        $outcomes = $this->isPersistent($group)
            ? $this->keyspaceFor($group)->write($mode, $data, new Ttl($expire, $this->maxLifetimeSeconds), $this->cache[$group] ?? [])
            : array_fill_keys(array_keys($data), WriteOutcome::Local);
        foreach ($outcomes as $key => $outcome) {
            $isKept = match ($outcome) {
                WriteOutcome::Stored => true,
                WriteOutcome::Declined => false,
                WriteOutcome::Local, WriteOutcome::Failed => $mode->allows(exists: $this->has($group, $key)),
            };
            if ($isKept) {
                $this->cache[$group][$key] = is_object($data[$key]) ? clone $data[$key] : $data[$key];
            } elseif ($mode === WriteMode::Replace) {
                unset($this->cache[$group][$key]);
            }
            $stored[$key] = $isKept && $outcome !== WriteOutcome::Failed;
        }
        return $stored;
    }

    /** Clears the local cache and resets the circuit breaker. */
    private function restart(): void
    {
        $this->cache = [];
        $this->fills->restart();
        $this->connection->closeCircuit();
    }

    /** @param string|null $group null for all groups */
    private function flushDaemon(?string $group): bool
    {
        WriteWatcher::current()?->transactions->open()?->noteFlush($group);
        return $this->connection->flush($group);
    }

    private function forgetGroup(string $group): void
    {
        unset($this->cache[$group]);
        foreach (array_keys($this->cache[self::OTHER_SITES] ?? []) as $site) {
            unset($this->cache[self::OTHER_SITES][$site][$group]);
        }
    }

    private function has(string $group, int|string $key): bool
    {
        return array_key_exists($key, $this->cache[$group] ?? []);
    }

    private function isPersistent(string $group): bool
    {
        return !isset($this->nonPersistentGroups[$group]);
    }

    /** @param string|null $site as in Keyspace; by default, that of the group on the current site */
    private function keyspaceFor(string $group, ?string $site = null): Keyspace
    {
        $site ??= $this->site === null || isset($this->global_groups[$group]) ? Keyspace::SHARED : (string) $this->site;
        return isset(OptionsKeyspace::GROUPS[$group])
            ? new OptionsKeyspace($site, $group, $this->connection, $this->codec, $this->fills, $this->allOptions, $this->notOptions)
            : new Keyspace($site, $group, $this->connection, $this->codec, $this->fills);
    }

    private static function normalizeGroup(mixed $group): string
    {
        // Core uses the group as an array key, which truncates a float.
        return empty($group) ? 'default' : (string) (is_float($group) ? (int) $group : $group);
    }

    /** @param string|array<array-key, string> $salt */
    private static function normalizeSalt(mixed $salt): mixed
    {
        return is_array($salt) ? implode(':', $salt) : $salt;
    }

    private static function unwrapSalted(mixed $value, mixed $salt): mixed
    {
        $isCurrent = is_array($value) && isset($value['salt'], $value['data']) && $value['salt'] === self::normalizeSalt($salt);
        return $isCurrent ? $value['data'] : false;
    }

    private function validateKey(mixed $key, string $method): bool
    {
        if (is_int($key) || (is_string($key) && trim($key) !== '')) {
            return true;
        }
        if (function_exists('_doing_it_wrong')) {
            $actual = is_string($key) ? 'an empty string' : gettype($key);
            $message = "Expected an integer or a non-empty string as the cache key, got $actual.";
            _doing_it_wrong("WP_Object_Cache::$method", $message, '6.1.0');
        }
        return false;
    }
}
