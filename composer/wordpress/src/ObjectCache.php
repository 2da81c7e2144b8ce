<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Exception as CoatcheckException;

// phpcs:disable PSR1.Methods.CamelCapsMethodName -- must match WP_Object_Cache

/**
 * WordPress's object cache: a per-request local cache in front of the daemon.
 *
 * Guarantees:
 * - A value is fetched when it is first requested, never earlier. Misses are not cached.
 * - The daemon has acknowledged a write when the method returns.
 * - add, replace, incr and decr are atomic.
 * - Concurrent updates of autoloaded options do not undo each other (see AllOptions).
 * - Flushing a site or group empties only that site or group, for all processes, in constant time.
 * - If the daemon is unavailable, the request continues with its local cache. Missed writes are
 *   recorded, and the daemon's values are flushed before they are used again.
 *
 * As with every object cache, repeated reads are served locally unless they pass $force.
 */
#[\AllowDynamicProperties] // importers reset properties that other cache implementations declare
final class ObjectCache
{
    private const FEATURES = [
        'add_multiple', 'set_multiple', 'get_multiple', 'delete_multiple', 'flush_runtime', 'flush_group',
    ];

    /** Caps TTLs (at about 31,700 years) so that converting to milliseconds cannot overflow. */
    private const MAX_TTL_SECONDS = 10 ** 12;

    /**
     * The local cache, indexed by group and key. Callers may assign [] to free memory.
     *
     * Objects are cloned on write and on read, so callers cannot mutate a cached object.
     *
     * @var array<array-key, array<array-key, mixed>>
     */
    public array $cache = [];
    public int $cache_hits = 0;
    public int $cache_misses = 0;

    /** @var array<int, array<array-key, array<array-key, mixed>>> local caches by site ID */
    private array $otherSites = [];

    /** @var array<array-key, true> groups shared across a multisite network */
    private array $globalGroups = [];

    /** @var array<array-key, true> */
    private array $nonPersistentGroups = [];

    private readonly Keyspaces $keyspaces;
    private readonly AllOptions $allOptions;
    private readonly Codec $codec;

    /**
     * @param Keyspaces|null $keyspaces null to read all settings from wp-config.php
     * @param int|null $site the current site ID on multisite, otherwise null
     * @param int $mainSite the ID of the site whose flush also clears the global groups
     * @param int $maxLifetimeSeconds the maximum TTL; 0 for no limit
     */
    public function __construct(
        ?Keyspaces $keyspaces = null,
        private ?int $site = null,
        private int $mainSite = 1,
        private int $maxLifetimeSeconds = 0,
    ) {
        if ($keyspaces === null) {
            $settings = Settings::fromEnvironment();
            $keyspaces = Keyspaces::fromSettings($settings);
            $this->site = is_multisite() ? get_current_blog_id() : null;
            $this->mainSite = defined('BLOG_ID_CURRENT_SITE') ? (int) constant('BLOG_ID_CURRENT_SITE') : 1;
            $this->maxLifetimeSeconds = $settings->maxLifetimeSeconds;
            $this->add_non_persistent_groups($settings->ignoredGroups);
        }
        $this->keyspaces = $keyspaces;
        $this->allOptions = new AllOptions();
        $this->codec = new Codec();
    }

    /** Stores a value unless the key exists. $expire is a TTL in seconds; 0 means no expiry. */
    public function add(mixed $key, mixed $data, mixed $group = '', int $expire = 0): bool
    {
        return $this->validateKey($key, __FUNCTION__) && $this->add_multiple([$key => $data], $group, $expire)[$key];
    }

    /**
     * @param array<array-key, mixed> $data
     * @return array<array-key, bool>
     */
    public function add_multiple(array $data, mixed $group = '', int $expire = 0): array
    {
        return function_exists('wp_suspend_cache_addition') && wp_suspend_cache_addition()
            ? array_fill_keys(array_keys($data), false)
            : $this->store('nx', $data, $group, $expire);
    }

    /** Stores a value only if the key exists. */
    public function replace(mixed $key, mixed $data, mixed $group = '', int $expire = 0): bool
    {
        return $this->validateKey($key, __FUNCTION__) && $this->store('xx', [$key => $data], $group, $expire)[$key];
    }

    public function set(mixed $key, mixed $data, mixed $group = '', int $expire = 0): bool
    {
        return $this->validateKey($key, __FUNCTION__) && $this->set_multiple([$key => $data], $group, $expire)[$key];
    }

    /**
     * @param array<array-key, mixed> $data
     * @return array<array-key, bool>
     */
    public function set_multiple(array $data, mixed $group = '', int $expire = 0): array
    {
        return $this->store('', $data, $group, $expire);
    }

    /**
     * @param bool $force bypass the local cache
     * @param bool|null $found set to whether the key exists, to tell a miss from a stored false
     * @return mixed the value, or false on a miss
     */
    public function get(mixed $key, mixed $group = '', mixed $force = false, mixed &$found = null): mixed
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
        $values = $this->validateKey($key, __FUNCTION__) ? $this->fetch([$key], $group, (bool) $force) : [];
        $found = $values !== [];
        return $found ? $values[$key] : false;
    }

    /**
     * @param array<array-key, mixed> $keys
     * @return array<array-key, mixed>
     */
    public function get_multiple(array $keys, mixed $group = '', bool $force = false): array
    {
        return array_replace(array_fill_keys($keys, false), $this->fetch($keys, $group, $force));
    }

    public function delete(mixed $key, mixed $group = ''): bool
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
        $deleted = array_fill_keys($keys, false);
        $calls = [];
        foreach ($this->qualifyKeys($keys, $group) as $key => $cacheKey) {
            $deleted[$key] = $this->has($group, $key);
            unset($this->cache[$group][$key]);
            if ($this->isPersistent($group)) {
                $calls[$key] = ['kv.del', $cacheKey, []];
            }
        }
        foreach ($this->keyspaceFor($group)->send($calls) ?? [] as $key => $response) {
            $deleted[$key] = $response === 1;
        }
        return $deleted;
    }

    /** @return int|float|false the new value, clamped at 0; false if the key does not exist */
    public function incr(mixed $key, int $offset = 1, mixed $group = ''): int|float|false
    {
        $group = self::normalizeGroup($group);
        if (!$this->validateKey($key, __FUNCTION__)) {
            return false;
        }
        $new = $this->isPersistent($group)
            ? $this->incrementInDaemon(new CacheKey($this->keyspaceFor($group), $group, $key), $offset)
            : null;
        if ($new === null && $this->has($group, $key)) {
            $new = self::sum($this->cache[$group][$key], $offset);
        }
        if ($new === null || $new === false) {
            unset($this->cache[$group][$key]);
            return false;
        }
        $this->cache[$group][$key] = $new;
        return $new;
    }

    public function decr(mixed $key, int $offset = 1, mixed $group = ''): int|float|false
    {
        return $this->incr($key, -max($offset, -PHP_INT_MAX), $group);
    }

    /**
     * Flushes the current site. Flushing the main site also flushes the global groups.
     *
     * @return bool whether the daemon acknowledged the flush
     */
    public function flush(): bool
    {
        $this->flush_runtime();
        $isFlushed = $this->site === null || $this->keyspaces->get((string) $this->site)->flush();
        if ($this->site === null || $this->site === $this->mainSite) {
            $isFlushed = $this->keyspaces->get(Keyspaces::SHARED)->flush() && $isFlushed;
        }
        return $isFlushed;
    }

    /** Clears the local cache and resets the circuit breaker. */
    public function flush_runtime(): bool
    {
        $this->cache = [];
        $this->otherSites = [];
        $this->keyspaces->resetGenerations();
        $this->keyspaces->connection->closeCircuit();
        return true;
    }

    public function flush_group(mixed $group): bool
    {
        $group = self::normalizeGroup($group);
        unset($this->cache[$group]);
        return !$this->isPersistent($group) || $this->keyspaceFor($group)->flushGroup($group);
    }

    public function supports(mixed $feature): bool
    {
        return in_array($feature, self::FEATURES, true);
    }

    public function close(): bool
    {
        return true;
    }

    /** @param string|array<array-key, string> $groups groups to share across the network */
    public function add_global_groups(mixed $groups): void
    {
        $this->globalGroups += array_fill_keys((array) $groups, true);
    }

    /** @param string|array<array-key, string> $groups groups to cache only locally */
    public function add_non_persistent_groups(mixed $groups): void
    {
        $this->nonPersistentGroups += array_fill_keys((array) $groups, true);
    }

    public function switch_to_blog(mixed $site): void
    {
        $site = (int) $site;
        if ($this->site === null || $this->site === $site) {
            return;
        }
        $this->otherSites[$this->site] = array_diff_key($this->cache, $this->globalGroups);
        $this->reset();
        $this->cache += $this->otherSites[$site] ?? [];
        unset($this->otherSites[$site]);
        $this->site = $site;
    }

    /** Clears non-global groups from the local cache. Deprecated in core since WordPress 3.5. */
    public function reset(): void
    {
        if ($this->site !== null) {
            $this->cache = array_intersect_key($this->cache, $this->globalGroups);
        }
    }

    /**
     * @param array<array-key, mixed> $keys
     * @param string|array<array-key, string> $salt
     * @return array<array-key, mixed>
     */
    public function get_multiple_salted(array $keys, mixed $group, mixed $salt): array
    {
        $salt = self::normalizeSalt($salt);
        return array_map(
            static fn ($value) => is_array($value) && ($value['salt'] ?? null) === $salt ? $value['data'] ?? false : false,
            $this->get_multiple($keys, $group),
        );
    }

    /**
     * @param array<array-key, mixed> $data
     * @param string|array<array-key, string> $salt
     * @return array<array-key, bool>
     */
    public function set_multiple_salted(array $data, mixed $group, mixed $salt, int $expire = 0): array
    {
        $salt = self::normalizeSalt($salt);
        $salted = array_map(static fn ($value) => ['data' => $value, 'salt' => $salt], $data);
        return $this->store('', $salted, $group, $expire);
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
            'round_trips' => $this->keyspaces->connection->roundTrips,
            'error' => $this->keyspaces->connection->error(),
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
            $this->keyspaces->connection->roundTrips,
        );
        ksort($this->cache);
        foreach ($this->cache as $group => $values) {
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
     * @param array<array-key, mixed> $keys
     * @return array<array-key, mixed> the existing values by key
     */
    private function fetch(array $keys, mixed $group, bool $force): array
    {
        $group = self::normalizeGroup($group);
        $cacheKeys = $this->qualifyKeys($keys, $group);
        $this->load($cacheKeys, $force);
        $values = [];
        foreach ($cacheKeys as $key => $cacheKey) {
            if ($this->has($group, $key)) {
                $value = $this->cache[$group][$key];
                $values[$key] = is_object($value) ? clone $value : $value;
            }
        }
        $this->cache_hits += count($values);
        $this->cache_misses += count($cacheKeys) - count($values);
        return $values;
    }

    /**
     * Loads entries that are missing from the local cache.
     *
     * @param array<array-key, CacheKey> $cacheKeys keys that all belong to one group
     * @param bool $force also reload entries that are cached locally
     */
    private function load(array $cacheKeys, bool $force): void
    {
        if (!$force) {
            $cacheKeys = array_filter($cacheKeys, fn (CacheKey $key) => !$this->has($key->group, $key->key));
        }
        if ($cacheKeys === [] || !$this->isPersistent(reset($cacheKeys)->group)) {
            return;
        }
        foreach ($this->readFromDaemon($cacheKeys, $force) as $key => $raw) {
            $value = $raw === null ? null : $this->codec->decode($raw);
            if ($value !== null) {
                $this->cache[$cacheKeys[$key]->group][$key] = $value[0];
                continue;
            }
            unset($this->cache[$cacheKeys[$key]->group][$key]);
            if ($raw !== null) { // a corrupt value would block every add
                $cacheKeys[$key]->keyspace->send([['kv.del_if_eq', $cacheKeys[$key], ['value' => $raw]]], false);
            }
        }
    }

    /**
     * @param non-empty-array<array-key, CacheKey> $cacheKeys keys that all belong to one group
     * @return array<array-key, string|null> encoded values, null for a miss; omits failed reads
     */
    private function readFromDaemon(array $cacheKeys, bool $force): array
    {
        $responses = [];
        $calls = [];
        foreach ($cacheKeys as $key => $cacheKey) {
            if (AllOptions::matches($cacheKey)) {
                $responses[$key] = $this->allOptions->read($cacheKey, $force);
            } else {
                $calls[$key] = ['kv.get', $cacheKey, []];
            }
        }
        $responses += reset($cacheKeys)->keyspace->send($calls, false) ?? [];
        return array_filter($responses, static fn ($raw) => $raw === null || is_string($raw));
    }

    /**
     * @param string $condition "nx" to add, "xx" to replace, or "" to write unconditionally
     * @param array<array-key, mixed> $data
     * @return array<array-key, bool>
     */
    private function store(string $condition, array $data, mixed $group, int $expire): array
    {
        $group = self::normalizeGroup($group);
        $cacheKeys = $this->qualifyKeys(array_keys($data), $group);
        $calls = [];
        foreach ($this->isPersistent($group) ? $cacheKeys : [] as $key => $cacheKey) {
            $calls[$key] = $this->buildWrite($condition, $cacheKey, $data[$key], $expire);
        }
        $responses = $this->keyspaceFor($group)->send($calls, $condition !== 'nx');
        $stored = array_fill_keys(array_keys($data), false);
        foreach ($cacheKeys as $key => $cacheKey) {
            $response = $responses[$key] ?? null;
            $stored[$key] = $this->finishWrite($condition, $cacheKey, $data[$key], $response);
        }
        return $stored;
    }

    /**
     * A value that cannot be serialized stays local, and invalidates the value that it overwrites.
     *
     * @return array{string, CacheKey, array<string, mixed>} a call for Keyspace::send()
     */
    private function buildWrite(string $condition, CacheKey $cacheKey, mixed $value, int $expire): array
    {
        $isAllOptions = AllOptions::matches($cacheKey);
        if ($isAllOptions && $condition !== 'nx') {
            return ['kv.del', $cacheKey, []];
        }
        $params = $this->buildSetParams($value, $expire);
        if ($params === null) {
            return [$condition === 'nx' ? 'kv.exists' : 'kv.del', $cacheKey, []];
        }
        if ($isAllOptions) {
            $params += $this->allOptions->consumeLease($cacheKey);
        } elseif ($condition !== '') {
            $params[$condition] = true;
        }
        return ['kv.set', $cacheKey, $params];
    }

    /**
     * Applies the outcome of a write to the local cache.
     *
     * @param bool|int|CoatcheckException|null $response whether kv.set wrote, or how many keys
     *     kv.del or kv.exists found; null for a non-persistent group or an unavailable daemon
     */
    private function finishWrite(string $condition, CacheKey $cacheKey, mixed $value, mixed $response): bool
    {
        if ($response === null) {
            return $this->storeLocally($condition, $cacheKey, $value);
        }
        if ($response instanceof CoatcheckException) {
            $this->keyspaces->connection->logOnce($response->getMessage());
            $this->storeLocally($condition, $cacheKey, $value);
            if ($condition !== 'nx') { // the previous value is stale now
                $cacheKey->keyspace->send([['kv.del', $cacheKey, []]]);
            }
            return false;
        }
        $isStored = is_bool($response) ? $response : match ($condition) {
            'nx' => $response === 0 && !$this->has($cacheKey->group, $cacheKey->key),
            'xx' => $response === 1,
            '' => true,
        };
        if ($isStored) {
            $this->storeLocally('', $cacheKey, $value);
        } elseif ($condition === 'xx') {
            unset($this->cache[$cacheKey->group][$cacheKey->key]);
        }
        return $isStored;
    }

    /** Stores a value in the local cache, with the semantics of the core cache. */
    private function storeLocally(string $condition, CacheKey $cacheKey, mixed $value): bool
    {
        if ($condition !== '' && $this->has($cacheKey->group, $cacheKey->key) !== ($condition === 'xx')) {
            return false;
        }
        $this->cache[$cacheKey->group][$cacheKey->key] = is_object($value) ? clone $value : $value;
        return true;
    }

    /**
     * @return int|float|false|null the new value; false if the key does not exist; null if the
     *     daemon is unavailable
     */
    private function incrementInDaemon(CacheKey $cacheKey, int $offset): int|float|false|null
    {
        $params = ['delta' => $offset, 'missing' => 'fail', 'floor' => 0];
        $responses = $cacheKey->keyspace->send([['kv.incr_by', $cacheKey, $params]]);
        if ($responses === null || !$responses[0] instanceof CoatcheckException) {
            return $responses === null ? null : $responses[0] ?? false;
        }
        // The daemon increments only integers. Fall back to compare-and-swap for other types.
        do {
            $raw = $cacheKey->keyspace->send([['kv.get', $cacheKey, []]], false)[0] ?? null;
            $value = is_string($raw) ? $this->codec->decode($raw) : null;
            if ($value === null) {
                return $this->keyspaces->connection->error() === null ? false : null;
            }
            $new = self::sum($value[0], $offset);
            $params = ['value' => (string) $this->codec->encode($new), 'ifeq' => $raw, 'keepttl' => true];
            $isSet = $cacheKey->keyspace->send([['kv.set', $cacheKey, $params]])[0] ?? null;
        } while ($isSet === false);
        return $isSet === true ? $new : null;
    }

    /** Adds like WordPress core: non-numeric values count as 0, and the result is clamped at 0. */
    private static function sum(mixed $value, int $offset): int|float
    {
        return max(0, (is_numeric($value) ? $value + 0 : 0) + $offset);
    }

    private function has(string $group, int|string $key): bool
    {
        return array_key_exists($key, $this->cache[$group] ?? []);
    }

    private function isPersistent(string $group): bool
    {
        return !isset($this->nonPersistentGroups[$group]);
    }

    private function keyspaceFor(string $group): Keyspace
    {
        $isGlobal = $this->site === null || isset($this->globalGroups[$group]);
        return $this->keyspaces->get($isGlobal ? Keyspaces::SHARED : (string) $this->site);
    }

    private static function normalizeGroup(mixed $group): string
    {
        return empty($group) ? 'default' : (string) $group;
    }

    /**
     * @param array<array-key, mixed> $keys
     * @return array<array-key, CacheKey> invalid keys are omitted
     */
    private function qualifyKeys(array $keys, string $group): array
    {
        $keyspace = $this->keyspaceFor($group);
        $cacheKeys = [];
        foreach ($keys as $key) {
            if ($this->validateKey($key, 'get_multiple')) {
                $cacheKeys[$key] = new CacheKey($keyspace, $group, $key);
            }
        }
        return $cacheKeys;
    }

    /**
     * @return array<string, mixed>|null the parameters of kv.set; null for a value that cannot be
     *     serialized
     */
    private function buildSetParams(mixed $value, int $expire): ?array
    {
        $encoded = $this->codec->encode($value);
        if ($encoded === null) {
            return null;
        }
        $expire = $expire ?: $this->maxLifetimeSeconds;
        if ($expire === 0) {
            return ['value' => $encoded];
        }
        $seconds = min($expire, $this->maxLifetimeSeconds ?: self::MAX_TTL_SECONDS);
        return ['value' => $encoded, 'ttl_ms' => max(1, $seconds * 1000)];
    }

    /** @param string|array<array-key, string> $salt */
    private static function normalizeSalt(mixed $salt): string
    {
        return is_array($salt) ? implode(':', $salt) : (string) $salt;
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
