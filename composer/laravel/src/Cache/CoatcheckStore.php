<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\KeyValueInterface;
use Coatcheck\Client\Serializer;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;
use Illuminate\Cache\TaggableStore;
use Illuminate\Contracts\Cache\LockProvider;

/**
 * A Laravel cache store backed by coatcheck.
 *
 * - Each prefix has its own bucket, so flush() does not affect other applications.
 * - Locks are stored separately from values and are never flushed with them or evicted.
 * - Integers are stored in decimal, so put(), increment() and get() interoperate.
 * - Connection errors throw; they are never reported as cache misses.
 */
final class CoatcheckStore extends TaggableStore implements LockProvider, FlushesLocks
{
    /** The daemon's maximum page size for listing locks. */
    private const LOCK_PAGE_SIZE = 10_000;

    private readonly Serializer $serializer;

    /**
     * @param bool|list<class-string> $allowedClasses the allowed_classes option of unserialize()
     */
    public function __construct(
        private readonly ClientInterface $client,
        private string $prefix = '',
        bool|array $allowedClasses = true,
    ) {
        $this->serializer = new Serializer($allowedClasses);
    }

    /** @throws CoatcheckException if the request fails */
    public function get($key)
    {
        return $this->unserialize($this->values()->get((string) $key));
    }

    /**
     * Reads many values in one round trip.
     *
     * @param array<array-key, string|int> $keys
     * @return array<array-key, mixed> a value for each key; null for a miss
     *
     * @throws CoatcheckException if the request fails
     */
    public function many(array $keys)
    {
        return array_map($this->unserialize(...), $this->values()->mget($keys));
    }

    /**
     * @param int|float $seconds the TTL, which may be fractional; 0 or less means one second
     *
     * @throws CoatcheckException if the request fails
     */
    public function put($key, $value, $seconds)
    {
        return $this->values()->set((string) $key, $this->serialize($value), Arguments::toTtlSeconds($seconds));
    }

    /**
     * Stores many values in one round trip.
     *
     * @param array<array-key, mixed> $values
     * @param int|float $seconds
     *
     * @throws CoatcheckException if a value is rejected; the others may still have been stored
     */
    public function putMany(array $values, $seconds)
    {
        return $this->values()->mset(array_map($this->serialize(...), $values), Arguments::toTtlSeconds($seconds));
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
        return $this->values()->setnx((string) $key, $this->serialize($value), Arguments::toTtlSeconds($seconds));
    }

    /**
     * Atomically increments an integer, preserving its TTL. A missing key starts at 0 and does not
     * expire.
     *
     * @throws RefusedException when the value is not an integer, or the result does not fit in 64
     *     bits (reason not_integer, overflow)
     * @throws \InvalidArgumentException if the amount is not an integer
     */
    public function increment($key, $value = 1)
    {
        return $this->incrementOrCreate((string) $key, Arguments::toInteger($value), null);
    }

    /**
     * @throws CoatcheckException if the request fails
     * @throws \InvalidArgumentException if the amount is not an integer
     */
    public function decrement($key, $value = 1)
    {
        return $this->incrementOrCreate((string) $key, -Arguments::toInteger($value), null);
    }

    /**
     * Like increment(), but atomically sets a TTL if the call creates the key.
     *
     * @param float|null $ttlSeconds null for no expiry
     *
     * @throws CoatcheckException if the request fails
     */
    public function incrementOrCreate(string $key, int $by, ?float $ttlSeconds): int
    {
        try {
            return $this->values()->incr($key, $by, $ttlSeconds);
        } catch (RefusedException $e) {
            if ($e->getReason() !== 'not_integer' || !$this->convertToInteger($key)) {
                throw $e;
            }
            return $this->values()->incr($key, $by, $ttlSeconds);
        }
    }

    /** @throws CoatcheckException if the request fails */
    public function forever($key, $value)
    {
        return $this->values()->set((string) $key, $this->serialize($value));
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
        return $this->values()->expire((string) $key, Arguments::toTtlSeconds($seconds));
    }

    /** @throws CoatcheckException if the request fails */
    public function forget($key)
    {
        return $this->values()->del((string) $key) > 0;
    }

    /**
     * Flushes this prefix, including tagged values. Locks, sessions and other prefixes are not
     * affected.
     *
     * @throws CoatcheckException if the request fails
     */
    public function flush()
    {
        $tags = $this->client->bucket($this->tagsBucket());
        $calls = [];
        foreach (array_filter($tags->mget(iterator_to_array($tags->keys(), false))) as $tag => $id) {
            $calls[] = ['kv.del_if_eq', ['bucket' => $this->tagsBucket(), 'key' => $tag, 'value' => $id]];
            $calls[] = ['kv.flush', ['bucket' => TagIndex::bucket(CoatcheckTagSet::parseId($id))]];
        }
        $calls[] = ['kv.flush', ['bucket' => $this->valuesBucket()]];
        $this->client->callAll($calls);
        return true;
    }

    public function tags($names)
    {
        $tags = new CoatcheckTagSet($this, is_array($names) ? $names : func_get_args());
        return new CoatcheckTaggedCache(new TaggedStore($this, $tags), $tags);
    }

    /**
     * Creates a lock that any process can release with the owner token.
     *
     * @param int|float $seconds the TTL; 0 for no expiry
     * @param string|null $owner the owner token; random by default
     * @return CoatcheckLock
     */
    public function lock($name, $seconds = 0, $owner = null)
    {
        $name = CoatcheckLock::redactName((string) $name);
        return new CoatcheckLock($this->client, $this->valuesBucket(), $name, $seconds, $owner);
    }

    public function restoreLock($name, $owner)
    {
        return $this->lock($name, 0, $owner);
    }

    /**
     * Force-releases every lock under this prefix.
     *
     * @throws CoatcheckException if the request fails
     */
    public function flushLocks(): bool
    {
        do {
            $held = $this->client->lockList('', self::LOCK_PAGE_SIZE, $this->valuesBucket());
            $this->client->callAll(array_map(fn (array $lock): array => [
                'lock.force_release',
                ['bucket' => $this->valuesBucket(), 'name' => $lock['name']],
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
        return $this->prefix;
    }

    /** @param string $prefix */
    public function setPrefix($prefix)
    {
        $this->prefix = (string) $prefix;
    }

    public function client(): ClientInterface
    {
        return $this->client;
    }

    /** Returns the name of the bucket for values and locks. */
    public function valuesBucket(): string
    {
        return "laravel:$this->prefix";
    }

    /** Returns the name of the bucket that maps tags to their IDs. */
    public function tagsBucket(): string
    {
        return "laravel-tags:$this->prefix";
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

    /** Treats a value that cannot be unserialized as a cache miss. */
    private function unserialize(?string $stored): mixed
    {
        try {
            return $stored === null ? null : $this->serializer->unserialize($stored);
        } catch (\UnexpectedValueException) {
            return null;
        }
    }

    /**
     * Rewrites a serialized string such as "5" as an integer, because other stores can increment
     * numeric strings.
     *
     * @return bool false if the value is not an integer string
     */
    private function convertToInteger(string $key): bool
    {
        $stored = $this->values()->get($key);
        $value = $this->unserialize($stored);
        if (!is_string($value) || (string) (int) $value !== $value) {
            return false;
        }
        $this->values()->set($key, $value, ifEqual: $stored, keepTtl: true);
        return true;
    }

    private function values(): KeyValueInterface
    {
        return $this->client->bucket($this->valuesBucket());
    }
}
