<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\KeyValueInterface;
use Coatcheck\Client\Reason;
use Coatcheck\Client\Serializer;
use Coatcheck\Client\Transport\Protocol;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\RefusedException;
use Illuminate\Cache\TaggableStore;
use Illuminate\Contracts\Cache\LockProvider;

/**
 * A Laravel cache store backed by coatcheck.
 *
 * - Each keyspace and prefix has its own bucket, so flush() does not affect other applications.
 * - Locks are stored separately from values and are never flushed with them or evicted.
 * - A full daemon evicts what put() and forever() wrote, but not what add() and increment() did.
 *   It evicts what forever() wrote last, because that often lists the other entries, and likewise small values.
 * - Integers are stored in decimal, so put(), increment() and get() interoperate.
 * - Connection errors throw; they are never reported as cache misses.
 */
final class CoatcheckStore extends TaggableStore implements LockProvider, FlushesLocks
{
    /** The daemon's maximum page size for listing locks. */
    private const LOCK_PAGE_SIZE = 10_000;

    private const MAX_SMALL_BYTES = 256;
    private const MAX_SMALL_VALUES_PER_CALL = 1000;

    /** Begins the names of the scheduler's mutexes, including those of onOneServer(). */
    private const SCHEDULER_PREFIX = 'framework/schedule-';

    private readonly Serializer $serializer;

    private bool $sparesSmallValues = false;

    /** Those of $prefix, unless the store has a locator. */
    private ?Buckets $buckets = null;

    /**
     * @param bool|list<class-string> $allowedClasses the allowed_classes option of unserialize()
     * @param bool $evictable false for a store whose values are state rather than cache entries
     * @param BucketLocator|null $locator internal; replaces $prefix for a store of config/cache.php
     */
    public function __construct(
        private readonly ClientInterface $client,
        private string $prefix = '',
        private readonly bool|array $allowedClasses = true,
        public readonly bool $evictable = true,
        private ?BucketLocator $locator = null,
    ) {
        $this->serializer = new Serializer($allowedClasses);
    }

    /** Laravel's cache-based session drivers clone a store, and may give the clone a prefix. */
    public function __clone()
    {
        $this->locator = $this->locator === null ? null : clone $this->locator;
    }

    /** @throws CoatcheckException if the request fails */
    public function get($key)
    {
        // This avoids calling toKey() and unserialize(), to keep near cache hits cheap.
        if (!\is_string($key) || $key === '' || \strlen($key) > Arguments::MAX_KEY_LENGTH) {
            $key = Arguments::toKey($key);
        }
        $stored = $this->selectBuckets($key)->values->get($key);
        try {
            return $stored === null ? null : $this->serializer->unserialize($stored);
        } catch (\UnexpectedValueException) {
            return null;
        }
    }

    /**
     * Reads many values in one round trip.
     *
     * @param array<array-key, mixed> $keys
     * @return array<array-key, mixed> a value for each key; null for a miss
     *
     * @throws CoatcheckException if the request fails
     */
    public function many(array $keys)
    {
        $storedKeys = [];
        foreach ($keys as $i => $key) {
            $storedKeys[$i] = Arguments::toKey($key);
        }
        $stored = $this->selectBuckets()->values->mget($storedKeys);
        foreach ($this->locator?->isSeparate ? array_filter($storedKeys, self::isGlobal(...)) : [] as $key) {
            $stored[$key] = $this->selectBuckets($key)->values->get($key);
        }
        $values = [];
        foreach ($keys as $i => $key) {
            $values[(string) $key] = $this->unserialize($stored[$storedKeys[$i]]);
        }
        return $values;
    }

    /**
     * @param int|float $seconds the TTL, which may be fractional; 0 or less means one second
     *
     * @throws CoatcheckException if the request fails
     */
    public function put($key, $value, $seconds)
    {
        $key = Arguments::toKey($key);
        $stored = $this->serialize($value);
        return $this->mayBeState($stored)
            ? $this->selectWriter($key)->call('kv.set', ['key' => $key, 'value' => $stored, 'evict_last' => true] + Arguments::toTtlParams($seconds))
            : $this->selectWriter($key)->set($key, $stored, Arguments::toTtlSeconds($seconds));
    }

    /**
     * Stores many values, in one round trip for the small ones and one for the others.
     *
     * @param array<array-key, mixed> $values
     * @param int|float $seconds
     *
     * @throws CoatcheckException if a value is rejected; the others may still have been stored
     */
    public function putMany(array $values, $seconds)
    {
        $stored = [];
        foreach ($values as $key => $value) {
            $stored[Arguments::toKey($key)] = $this->serialize($value);
        }
        $writer = $this->selectBuckets()->evictableValues;
        $small = Protocol::supports($this->client->getTransport(), Protocol::SINCE_0_3)
            ? array_filter($stored, static fn (string $value) => \strlen($value) <= self::MAX_SMALL_BYTES)
            : [];
        foreach (array_chunk($small, self::MAX_SMALL_VALUES_PER_CALL, preserve_keys: true) as $chunk) {
            $params = ['keys' => array_map(strval(...), array_keys($chunk)), 'values' => array_values($chunk), 'evict_last' => true];
            $writer->call('kv.mset', $params + Arguments::toTtlParams($seconds));
        }
        return $writer->mset(array_diff_key($stored, $small), Arguments::toTtlSeconds($seconds));
    }

    /**
     * Atomically stores a value if the key does not exist.
     *
     * @param int|float $seconds
     *
     * @throws CoatcheckException if the request fails
     */
    public function add($key, $value, $seconds)
    {
        $key = Arguments::toKey($key);
        return $this->selectBuckets($key)->values->setnx($key, $this->serialize($value), Arguments::toTtlSeconds($seconds));
    }

    /**
     * Atomically increments an integer, preserving its TTL. A missing key starts at 0 and does not
     * expire.
     *
     * @return int|false false, as with phpredis, if the value is not an integer or would overflow
     *
     * @throws CoatcheckException if the request fails
     * @throws \InvalidArgumentException if the amount is not an integer
     */
    public function increment($key, $value = 1)
    {
        $key = Arguments::toKey($key);
        $amount = Arguments::toInteger($value);
        $result = $this->tryIncrement($key, $amount);
        if ($result !== false) {
            return $result;
        }
        $this->convertToInteger($key);
        return $this->tryIncrement($key, $amount);
    }

    /**
     * @throws CoatcheckException if the request fails
     * @throws \InvalidArgumentException if the amount is not an integer
     */
    public function decrement($key, $value = 1)
    {
        return $this->increment($key, -Arguments::toInteger($value));
    }

    /** @throws CoatcheckException if the request fails */
    public function forever($key, $value)
    {
        $key = Arguments::toKey($key);
        return $this->selectWriter($key)->call('kv.set', ['key' => $key, 'value' => $this->serialize($value), 'evict_last' => true]);
    }

    /**
     * Resets the TTL of a key.
     *
     * @param int|float $seconds
     * @return bool false if the key does not exist
     *
     * @throws CoatcheckException if the request fails
     */
    public function touch($key, $seconds)
    {
        $key = Arguments::toKey($key);
        return $this->selectBuckets($key)->values->expire($key, Arguments::toTtlSeconds($seconds));
    }

    /** @throws CoatcheckException if the request fails */
    public function forget($key)
    {
        $key = Arguments::toKey($key);
        return $this->selectBuckets($key)->values->del($key) > 0;
    }

    /**
     * Flushes this prefix, including tagged values, in constant time. Locks, sessions and other
     * prefixes are not affected, except the tenants' if none is current. Index entries remain until they expire or their tag is flushed.
     *
     * @throws CoatcheckException if the request fails
     */
    public function flush()
    {
        // The IDs go first, so that a concurrent tagged write notices the flush.
        $this->client->callAll([
            ['kv.flush', ['bucket' => $this->tagsBucket()]],
            ['kv.flush', ['bucket' => $this->valuesBucket()]],
        ]);
        $this->locator?->flushTenants();
        $tag = $this->locator?->findTenantsTag();
        if ($tag !== null) {
            $this->tags($tag)->flush();
        }
        return true;
    }

    /** Exists for compatibility with Redis. Index entries expire with their values. */
    public function flushStaleTags(): void
    {
    }

    /** @throws InvalidArgumentException if the application has no prefix, or that of a production site */
    public function tags($names)
    {
        $names = \is_array($names) ? $names : func_get_args();
        $tag = $this->locator?->findTenantsTag();
        $store = $tag !== null && in_array($tag, $names, true)
            ? $this->withBuckets($this->locator->locateTagged(fn (Buckets $buckets) => $this->withBuckets($buckets)->tags($tag)->flush()))
            : $this;
        $tags = new CoatcheckTagSet($store, $names);
        return new CoatcheckTaggedCache(new TaggedStore($store, $tags, $this), $tags);
    }

    /**
     * Creates a lock that any process can release with the owner token.
     *
     * @param int|float $seconds the TTL; 0 for no expiry
     * @param string|null $owner the owner token; random by default
     * @return CoatcheckLock
     *
     * @throws InvalidArgumentException if the application has no prefix, or that of a production site
     */
    public function lock($name, $seconds = 0, $owner = null)
    {
        $bucket = $this->selectBuckets((string) $name)->locksName;
        $origins = $this->locator?->exchangeLockOrigins($bucket) ?? [];
        // Laravel may release a unique job's lock by its name alone.
        $origin = str_starts_with((string) $name, 'laravel_unique_job:') ? $origins[0] ?? null : null;
        return new CoatcheckLock($this->client, $bucket, (string) $name, $seconds, $owner, $origin);
    }

    /**
     * In a job, it also finds a lock that the dispatcher has taken as another tenant.
     *
     * @throws InvalidArgumentException see lock()
     * @throws CoatcheckException if a request fails
     */
    public function restoreLock($name, $owner)
    {
        $bucket = $this->selectBuckets((string) $name)->locksName;
        foreach (array_diff($this->locator?->exchangeLockOrigins($bucket) ?? [], [$bucket]) as $origin) {
            $lock = new CoatcheckLock($this->client, $origin, (string) $name, 0, $owner);
            if ($lock->isOwnedByCurrentProcess()) {
                $this->locator?->exchangeLockOrigins($origin); // the job may hand it on
                return $lock;
            }
        }
        return new CoatcheckLock($this->client, $bucket, (string) $name, 0, $owner);
    }

    /**
     * Returns the bucket for the scheduler's mutexes.
     *
     * @internal
     *
     * @throws InvalidArgumentException see lock()
     */
    public function schedulerBucket(): string
    {
        return $this->selectBuckets(self::SCHEDULER_PREFIX)->locksName;
    }

    /**
     * Reports whether a lock of the tagged cache is still held in the bucket that release 0.2 has used.
     *
     * @internal
     *
     * @throws CoatcheckException if a request fails
     */
    public function hasFormerLock(string $name, string $bucket): bool
    {
        return $this->locator?->hasFormerLock(CoatcheckLock::toName($name), $bucket) ?? false;
    }

    /**
     * Force-releases every lock under this prefix.
     *
     * @throws CoatcheckException if the request fails
     */
    public function flushLocks(): bool
    {
        do {
            $held = $this->client->lockList('', self::LOCK_PAGE_SIZE, $this->locksBucket());
            $this->client->callAll(array_map(fn (array $lock): array => [
                'lock.force_release',
                ['bucket' => $this->locksBucket(), 'name' => $lock['name']],
            ], $held));
        } while (count($held) === self::LOCK_PAGE_SIZE);
        return true;
    }

    public function hasSeparateLockStore(): bool
    {
        return true;
    }

    public function getPrefix()
    {
        return $this->locator?->getPrefix() ?? $this->prefix;
    }

    /** @param string $prefix */
    public function setPrefix($prefix)
    {
        $this->locator?->setPrefix((string) $prefix);
        $this->prefix = (string) $prefix;
        $this->buckets = null;
    }

    public function client(): ClientInterface
    {
        return $this->client;
    }

    /**
     * Returns the name of the bucket for values.
     *
     * @throws InvalidArgumentException see lock()
     */
    public function valuesBucket(): string
    {
        return $this->selectBuckets()->valuesName;
    }

    /**
     * Returns the name of the bucket for locks, funnels and throttles.
     *
     * @throws InvalidArgumentException see lock()
     */
    public function locksBucket(): string
    {
        return $this->selectBuckets()->locksName;
    }

    /**
     * Returns the name of the bucket that maps tags to their IDs.
     *
     * @throws InvalidArgumentException see lock()
     */
    public function tagsBucket(): string
    {
        return $this->selectBuckets()->tagsName;
    }

    /**
     * @internal
     *
     * @throws InvalidArgumentException see lock()
     */
    public function tagIds(): KeyValueInterface
    {
        return $this->selectBuckets()->tagIds;
    }

    /**
     * @internal
     *
     * @throws \Exception if the value cannot be serialized
     */
    public function serialize(mixed $value): string
    {
        return $this->serializer->serialize($value);
    }

    /**
     * Reports whether a value with a TTL is evicted last, because it may be a code, a count or a revocation.
     * In an older daemon, a flood of these would displace the values of forever().
     *
     * @internal
     *
     * @throws CoatcheckException if the daemon cannot be reached
     */
    public function mayBeState(string $stored): bool
    {
        $this->sparesSmallValues = $this->sparesSmallValues || Protocol::supports($this->client->getTransport(), Protocol::SINCE_0_3);
        return $this->sparesSmallValues && \strlen($stored) <= self::MAX_SMALL_BYTES;
    }

    private function withBuckets(Buckets $buckets): self
    {
        $store = new self($this->client, $this->getPrefix(), $this->allowedClasses, $this->evictable);
        $store->buckets = $buckets;
        return $store;
    }

    /** Returns the current tenant's buckets, or the shared ones if the key is meant for all tenants. */
    private function selectBuckets(string $key = ''): Buckets
    {
        if ($this->locator === null) {
            return $this->buckets ??= new Buckets($this->client, $this->prefix, $this->prefix, $this->evictable);
        }
        return match (true) {
            $this->locator->isSeparate === null => $this->locator->locate(),
            $this->locator->isSeparate && self::isGlobal($key) => $this->locator->locateCentral(),
            \str_starts_with($key, self::SCHEDULER_PREFIX) => $this->locator->locateScheduler(),
            default => $this->locator->locate(),
        };
    }

    /** stancl/tenancy reads its cache of tenants before the switch, and invalidates it after. */
    private static function isGlobal(string $key): bool
    {
        return self::isFrameworkState($key) || \str_starts_with($key, '_tenancy_resolver:');
    }

    /**
     * Laravel keeps its own state in the default store, under "illuminate:": maintenance mode, and the
     * signals that restart or pause queues and the scheduler. Only the keys of flexible() are cache.
     */
    private static function isFrameworkState(string $key): bool
    {
        return \str_starts_with($key, 'illuminate:') && !\str_starts_with($key, 'illuminate:cache:');
    }

    private function selectWriter(string $key): KeyValueInterface
    {
        $buckets = $this->selectBuckets($key);
        return self::isFrameworkState($key) ? $buckets->values : $buckets->evictableValues;
    }

    /** Treats a value that cannot be unserialized as a cache miss. */
    private function unserialize(?string $stored): mixed
    {
        try {
            return $stored === null ? null : $this->serializer->unserialize($stored);
        } catch (\UnexpectedValueException) {
            return null;
        }
    }

    private function tryIncrement(string $key, int $amount): int|false
    {
        try {
            return $this->selectBuckets($key)->values->incr($key, $amount);
        } catch (RefusedException $e) {
            return in_array($e->getReason(), [Reason::NOT_INTEGER, Reason::OVERFLOW], true) ? false : throw $e;
        }
    }

    /** Rewrites a value such as "5" or 5.0 as an integer, because Redis can increment those. */
    private function convertToInteger(string $key): void
    {
        $stored = $this->selectBuckets($key)->values->get($key);
        $value = $this->unserialize($stored);
        if (is_numeric($value) && (string) (int) "$value" === "$value") {
            $this->selectBuckets($key)->values->set($key, "$value", ifEqual: $stored, keepTtl: true);
        }
    }
}
