<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Exception as CoatcheckException;

// phpcs:disable PSR1.Methods.CamelCapsMethodName -- the names are WordPress's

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
#[\AllowDynamicProperties] // importers empty the properties of every known cache
final class ObjectCache
{
    private const FEATURES = [
        'add_multiple', 'set_multiple', 'get_multiple', 'delete_multiple', 'flush_runtime', 'flush_group',
    ];

    /**
     * Longer times are shortened to this one, about 31,700 years. In milliseconds it still fits in
     * an integer.
     */
    private const LIFETIME_MAX_SECONDS = 10 ** 12;

    /**
     * The values in this PHP request, by group and key. Assign [] to free their memory.
     *
     * Objects are cloned when they are stored and when they are read. So changing a returned object
     * does not change the cache.
     *
     * @var array<array-key, array<array-key, mixed>>
     */
    public array $cache = [];
    public int $cache_hits = 0;
    public int $cache_misses = 0;

    /** @var array<int, array<array-key, array<array-key, mixed>>> the values of other sites */
    private array $otherSites = [];

    /** @var array<array-key, true> the groups that all sites of a network share */
    private array $globalGroups = [];

    /** @var array<array-key, true> the groups that are not stored in the daemon */
    private array $localGroups = [];

    private readonly Spaces $spaces;
    private readonly AllOptions $allOptions;
    private readonly Codec $codec;

    /**
     * @param Spaces|null $spaces null for the cache of this site, as WordPress creates it
     * @param int|null $site the current site of a network; null for a single site
     * @param int $maxLifetimeSeconds the maximum TTL of a value; 0 for no limit
     */
    public function __construct(
        ?Spaces $spaces = null,
        private ?int $site = null,
        private int $mainSite = 1,
        private int $maxLifetimeSeconds = 0,
    ) {
        if ($spaces === null) {
            $paramss = Settings::ofThisSite();
            $spaces = Spaces::of($paramss);
            $this->site = is_multisite() ? get_current_blog_id() : null;
            $this->mainSite = defined('BLOG_ID_CURRENT_SITE') ? (int) constant('BLOG_ID_CURRENT_SITE') : 1;
            $this->maxLifetimeSeconds = $paramss->maxLifetimeSeconds;
            $this->add_non_persistent_groups($paramss->ignoredGroups);
        }
        $this->spaces = $spaces;
        $this->allOptions = new AllOptions();
        $this->codec = new Codec();
    }

    public function add(mixed $key, mixed $data, mixed $group = '', int $expire = 0): bool
    {
        return $this->isValid($key, __FUNCTION__) && $this->add_multiple([$key => $data], $group, $expire)[$key];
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

    public function replace(mixed $key, mixed $data, mixed $group = '', int $expire = 0): bool
    {
        return $this->isValid($key, __FUNCTION__) && $this->store('xx', [$key => $data], $group, $expire)[$key];
    }

    public function set(mixed $key, mixed $data, mixed $group = '', int $expire = 0): bool
    {
        return $this->isValid($key, __FUNCTION__) && $this->set_multiple([$key => $data], $group, $expire)[$key];
    }

    /**
     * @param array<array-key, mixed> $data
     * @return array<array-key, bool>
     */
    public function set_multiple(array $data, mixed $group = '', int $expire = 0): array
    {
        return $this->store('', $data, $group, $expire);
    }

    public function get(mixed $key, mixed $group = '', mixed $force = false, mixed &$found = null): mixed
    {
        // A request reads thousands of values from its local cache, so this path calls no function.
        if (!$force && (is_string($key) || is_int($key))) {
            $value = $this->cache[$group ?: 'default'][$key] ?? null;
            if ($value !== null) {
                $found = true;
                ++$this->cache_hits;
                return is_object($value) ? clone $value : $value;
            }
        }
        $values = $this->isValid($key, __FUNCTION__) ? $this->fetch([$key], $group, (bool) $force) : [];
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
        return $this->isValid($key, __FUNCTION__) && $this->delete_multiple([$key], $group)[$key];
    }

    /**
     * @param array<array-key, mixed> $keys
     * @return array<array-key, bool>
     */
    public function delete_multiple(array $keys, mixed $group = ''): array
    {
        $group = self::group($group);
        $deleted = array_fill_keys($keys, false);
        $calls = [];
        foreach ($this->names($keys, $group) as $key => $name) {
            $deleted[$key] = $this->has($group, $key);
            unset($this->cache[$group][$key]);
            if ($this->isPersistent($group)) {
                $calls[$key] = ['kv.del', $name, []];
            }
        }
        foreach ($this->spaceOf($group)->ask($calls) ?? [] as $key => $response) {
            $deleted[$key] = $response === 1;
        }
        return $deleted;
    }

    public function incr(mixed $key, int $offset = 1, mixed $group = ''): int|float|false
    {
        $group = self::group($group);
        if (!$this->isValid($key, __FUNCTION__)) {
            return false;
        }
        $new = $this->isPersistent($group)
            ? $this->incrementInDaemon(new Name($this->spaceOf($group), $group, $key), $offset)
            : null;
        if ($new === null && $this->has($group, $key)) {
            $new = self::sum($this->cache[$group][$key], $offset);
        }
        if ($new === null || $new === false) {
            unset($this->cache[$group][$key]);
            return false;
        }
        return $this->cache[$group][$key] = $new;
    }

    public function decr(mixed $key, int $offset = 1, mixed $group = ''): int|float|false
    {
        return $this->incr($key, -max($offset, -PHP_INT_MAX), $group);
    }

    /**
     * Empties the cache of this site. Values that the sites of a network share are flushed with its
     * main site.
     *
     * @return bool true when the daemon has done it
     */
    public function flush(): bool
    {
        $this->flush_runtime();
        $isFlushed = $this->site === null || $this->spaces->get((string) $this->site)->flush();
        if ($this->site === null || $this->site === $this->mainSite) {
            $isFlushed = $this->spaces->get(Spaces::SHARED)->flush() && $isFlushed;
        }
        return $isFlushed;
    }

    /** Empties this request's local cache. After a failure, the daemon is retried. */
    public function flush_runtime(): bool
    {
        $this->cache = $this->otherSites = [];
        $this->spaces->forget();
        $this->spaces->daemon->tryAgain();
        return true;
    }

    public function flush_group(mixed $group): bool
    {
        $group = self::group($group);
        unset($this->cache[$group]);
        return !$this->isPersistent($group) || $this->spaceOf($group)->flushGroup($group);
    }

    public function supports(mixed $feature): bool
    {
        return in_array($feature, self::FEATURES, true);
    }

    public function close(): bool
    {
        return true;
    }

    /** @param string|array<array-key, string> $groups that all sites of a network share */
    public function add_global_groups(mixed $groups): void
    {
        $this->globalGroups += array_fill_keys((array) $groups, true);
    }

    /** @param string|array<array-key, string> $groups that are not stored in the daemon */
    public function add_non_persistent_groups(mixed $groups): void
    {
        $this->localGroups += array_fill_keys((array) $groups, true);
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

    /** Drops the local cache of the site's values, as WordPress before 3.5 expects. */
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
        $salt = self::salt($salt);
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
        $salt = self::salt($salt);
        $salted = array_map(static fn ($value) => ['data' => $value, 'salt' => $salt], $data);
        return $this->store('', $salted, $group, $expire);
    }

    /**
     * @return array{hits: int, misses: int, round_trips: int, trouble: string|null} of this request
     */
    public function info(): array
    {
        return [
            'hits' => $this->cache_hits,
            'misses' => $this->cache_misses,
            'round_trips' => $this->spaces->daemon->roundTrips,
            'trouble' => $this->spaces->daemon->trouble(),
        ];
    }

    /** Prints the statistics of this request, as WordPress's own cache does. */
    public function stats(): void
    {
        printf(
            '<p><strong>Cache hits:</strong> %d<br><strong>Cache misses:</strong> %d<br>'
                . '<strong>Round trips to coatcheck:</strong> %d</p><ul>',
            $this->cache_hits,
            $this->cache_misses,
            $this->spaces->daemon->roundTrips,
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
        $group = self::group($group);
        $names = $this->names($keys, $group);
        $this->load($names, $force);
        $values = [];
        foreach ($names as $key => $name) {
            if ($this->has($group, $key)) {
                $value = $this->cache[$group][$key];
                $values[$key] = is_object($value) ? clone $value : $value;
            }
        }
        $this->cache_hits += count($values);
        $this->cache_misses += count($names) - count($values);
        return $values;
    }

    /**
     * Copies the daemon's values to the local cache, where they are not there yet.
     *
     * @param array<array-key, Name> $names of one group
     * @param bool $force true to copy them in any case
     */
    private function load(array $names, bool $force): void
    {
        $names = $force ? $names : array_filter($names, fn (Name $name) => !$this->has($name->group, $name->key));
        if ($names === [] || !$this->isPersistent(reset($names)->group)) {
            return;
        }
        foreach ($this->readFromDaemon($names, $force) as $key => $raw) {
            $value = $raw === null ? null : $this->codec->decode($raw);
            if ($value !== null) {
                $this->cache[$names[$key]->group][$key] = $value[0];
                continue;
            }
            unset($this->cache[$names[$key]->group][$key]);
            if ($raw !== null) { // a corrupt value would block every add
                $names[$key]->space->ask([['kv.del_if_eq', $names[$key], ['value' => $raw]]], false);
            }
        }
    }

    /**
     * @param non-empty-array<array-key, Name> $names of one group
     * @return array<array-key, string|null> encoded values, null for a miss; omits failed reads
     */
    private function readFromDaemon(array $names, bool $force): array
    {
        $responses = [];
        $calls = [];
        foreach ($names as $key => $name) {
            if (AllOptions::matches($name)) {
                $responses[$key] = $this->allOptions->read($name, $force);
            } else {
                $calls[$key] = ['kv.get', $name, []];
            }
        }
        $responses += reset($names)->space->ask($calls, false) ?? [];
        return array_filter($responses, static fn ($raw) => $raw === null || is_string($raw));
    }

    /**
     * @param string $condition nx: only missing keys; xx: only existing keys; empty: all
     * @param array<array-key, mixed> $data
     * @return array<array-key, bool>
     */
    private function store(string $condition, array $data, mixed $group, int $expire): array
    {
        $group = self::group($group);
        $names = $this->names(array_keys($data), $group);
        $calls = [];
        foreach ($this->isPersistent($group) ? $names : [] as $key => $name) {
            $calls[$key] = $this->buildWrite($condition, $name, $data[$key], $expire);
        }
        $responses = $this->spaceOf($group)->ask($calls, $condition !== 'nx');
        $stored = array_fill_keys(array_keys($data), false);
        foreach ($names as $key => $name) {
            $response = $responses[$key] ?? null;
            $stored[$key] = $this->finishWrite($condition, $name, $data[$key], $response);
        }
        return $stored;
    }

    /**
     * A value that cannot be serialized stays local, and invalidates the value that it overwrites.
     *
     * @return array{string, Name, array<string, mixed>} a call for Space::ask()
     */
    private function buildWrite(string $condition, Name $name, mixed $value, int $expire): array
    {
        $isAllOptions = AllOptions::matches($name);
        if ($isAllOptions && $condition !== 'nx') {
            return ['kv.del', $name, []];
        }
        $params = $this->buildSetParams($value, $expire);
        if ($params === null) {
            return [$condition === 'nx' ? 'kv.exists' : 'kv.del', $name, []];
        }
        if ($isAllOptions) {
            $params += $this->allOptions->consumeLease($name);
        } elseif ($condition !== '') {
            $params[$condition] = true;
        }
        return ['kv.set', $name, $params];
    }

    /**
     * Applies the outcome of a write to the local cache.
     *
     * @param bool|int|CoatcheckException|null $response whether kv.set wrote, or how many keys kv.del or
     *     kv.exists found; null for a non-persistent group or an unavailable daemon
     */
    private function finishWrite(string $condition, Name $name, mixed $value, mixed $response): bool
    {
        if ($response === null) {
            return $this->storeLocally($condition, $name, $value);
        }
        if ($response instanceof CoatcheckException) {
            $this->spaces->daemon->log($response->getMessage());
            $this->storeLocally($condition, $name, $value);
            if ($condition !== 'nx') { // the previous value is stale now
                $name->space->ask([['kv.del', $name, []]]);
            }
            return false;
        }
        $isStored = is_bool($response) ? $response : match ($condition) {
            'nx' => $response === 0 && !$this->has($name->group, $name->key),
            'xx' => $response === 1,
            '' => true,
        };
        if ($isStored) {
            $this->storeLocally('', $name, $value);
        } elseif ($condition === 'xx') {
            unset($this->cache[$name->group][$name->key]);
        }
        return $isStored;
    }

    /** Stores a value in the local cache, by the rules of WordPress's own cache. */
    private function storeLocally(string $condition, Name $name, mixed $value): bool
    {
        if ($condition !== '' && $this->has($name->group, $name->key) !== ($condition === 'xx')) {
            return false;
        }
        $this->cache[$name->group][$name->key] = is_object($value) ? clone $value : $value;
        return true;
    }

    /**
     * @return int|float|false|null the new number; false when it is missing; null when the daemon
     *     is unavailable
     */
    private function incrementInDaemon(Name $name, int $offset): int|float|false|null
    {
        $params = ['delta' => $offset, 'missing' => 'fail', 'floor' => 0];
        $responses = $name->space->ask([['kv.incr_by', $name, $params]]);
        if ($responses === null || !$responses[0] instanceof CoatcheckException) {
            return $responses === null ? null : $responses[0] ?? false;
        }
        do { // the value is not an integer of the daemon
            $raw = $name->space->ask([['kv.get', $name, []]], false)[0] ?? null;
            $value = is_string($raw) ? $this->codec->decode($raw) : null;
            if ($value === null) {
                return $this->spaces->daemon->trouble() === null ? false : null;
            }
            $new = self::sum($value[0], $offset);
            $params = ['value' => (string) $this->codec->encode($new), 'ifeq' => $raw, 'keepttl' => true];
            $isSet = $name->space->ask([['kv.set', $name, $params]])[0] ?? null;
        } while ($isSet === false);
        return $isSet === true ? $new : null;
    }

    /**
     * Adds by WordPress's rules: a value that is not a number counts as 0, and the result is at
     * least 0.
     */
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
        return !isset($this->localGroups[$group]);
    }

    private function spaceOf(string $group): Space
    {
        return $this->spaces->get($this->site === null || isset($this->globalGroups[$group]) ? Spaces::SHARED : (string) $this->site);
    }

    private static function group(mixed $group): string
    {
        return empty($group) ? 'default' : (string) $group;
    }

    /**
     * @param array<array-key, mixed> $keys
     * @return array<array-key, Name> without those of invalid keys
     */
    private function names(array $keys, string $group): array
    {
        $space = $this->spaceOf($group);
        $names = [];
        foreach ($keys as $key) {
            if ($this->isValid($key, 'get_multiple')) {
                $names[$key] = new Name($space, $group, $key);
            }
        }
        return $names;
    }

    /**
     * @return array<string, mixed>|null the parameters of kv.set; null for a value that cannot be
     *     serialized
     */
    private function buildSetParams(mixed $value, int $expire): ?array
    {
        $encoded = $this->codec->encode($value);
        $expire = $expire === 0 ? $this->maxLifetimeSeconds : $expire;
        $seconds = min($expire, $this->maxLifetimeSeconds ?: self::LIFETIME_MAX_SECONDS);
        return $encoded === null ? null : ['value' => $encoded] + ($expire === 0 ? [] : ['ttl_ms' => max(1, $seconds * 1000)]);
    }

    /** @param string|array<array-key, string> $salt */
    private static function salt(mixed $salt): string
    {
        return is_array($salt) ? implode(':', $salt) : (string) $salt;
    }

    private function isValid(mixed $key, string $method): bool
    {
        if (is_int($key) || (is_string($key) && trim($key) !== '')) {
            return true;
        }
        if (function_exists('_doing_it_wrong')) {
            $what = is_string($key) ? 'an empty string' : gettype($key);
            _doing_it_wrong("WP_Object_Cache::$method", "The key of a value must be an integer or a text, not $what.", '6.1.0');
        }
        return false;
    }
}
