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
 * Laravel's cache in the daemon.
 *
 * - Each prefix has its own bucket. flush() empties it in constant time and touches no other
 *   values.
 * - Locks have a separate place under the same prefix. Neither flush() nor a lack of memory removes
 *   them.
 * - Integers are stored as digits, so increment() works on values of put(), and get() returns an
 *   int.
 * - A miss is null. If the daemon cannot be asked, the store throws a CoatcheckException and never
 *   reports a miss.
 */
final class CoatcheckStore extends TaggableStore implements LockProvider, FlushesLocks
{
    /** The most locks that the daemon lists in one answer. */
    private const LOCKS_AT_ONCE = 10_000;

    private readonly Serializer $serializer;

    /**
     * @param bool|list<class-string> $allowedClasses the classes that may be read back, as for
     *     unserialize()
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
        return $this->read($this->values()->get((string) $key));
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
        return array_map($this->read(...), $this->values()->mget($keys));
    }

    /**
     * @param int|float $seconds may be below 1; 0 and negative numbers count as 1
     *
     * @throws CoatcheckException if the request fails
     */
    public function put($key, $value, $seconds)
    {
        return $this->values()->set((string) $key, $this->serialize($value), Numbers::toLive($seconds));
    }

    /**
     * Stores many values in one round trip.
     *
     * @param array<array-key, mixed> $values
     * @param int|float $seconds
     *
     * @throws CoatcheckException the first failure; the other values are stored
     */
    public function putMany(array $values, $seconds)
    {
        return $this->values()->mset(array_map($this->serialize(...), $values), Numbers::toLive($seconds));
    }

    /**
     * Stores the value when the key is missing, in one step.
     *
     * @param int|float $seconds
     *
     * @throws CoatcheckException if the request fails
     */
    public function add($key, $value, $seconds)
    {
        return $this->values()->setnx((string) $key, $this->serialize($value), Numbers::toLive($seconds));
    }

    /**
     * Adds to an integer in one step and keeps its time to live. A missing key counts as 0 and gets
     * no expiry.
     *
     * @throws RefusedException when the value is not an integer, or the result does not fit in 64
     *     bits (reason not_integer, overflow)
     */
    public function increment($key, $value = 1)
    {
        return $this->incrementOrCreate((string) $key, Numbers::whole($value), null);
    }

    /** @throws CoatcheckException if the request fails */
    public function decrement($key, $value = 1)
    {
        return $this->incrementOrCreate((string) $key, -Numbers::whole($value), null);
    }

    /**
     * Like increment(), but if this call creates the key, it sets the time to live in the same
     * step.
     *
     * @param float|null $ttlIfNewSeconds null for no expiry
     *
     * @throws CoatcheckException if the request fails
     */
    public function incrementOrCreate(string $key, int $by, ?float $ttlIfNewSeconds): int
    {
        try {
            return $this->values()->incr($key, $by, $ttlIfNewSeconds);
        } catch (RefusedException $refusal) {
            if ($refusal->getReason() !== 'not_integer' || !$this->rewriteAsDigits($key)) {
                throw $refusal;
            }
            return $this->values()->incr($key, $by, $ttlIfNewSeconds);
        }
    }

    /** @throws CoatcheckException if the request fails */
    public function forever($key, $value)
    {
        return $this->values()->set((string) $key, $this->serialize($value));
    }

    /**
     * Restarts the value's time to live.
     *
     * @param int|float $seconds
     * @return bool false when it is missing
     *
     * @throws CoatcheckException if the request fails
     */
    public function touch($key, $seconds)
    {
        return $this->values()->expire((string) $key, Numbers::toLive($seconds));
    }

    /** @throws CoatcheckException if the request fails */
    public function forget($key)
    {
        return $this->values()->del((string) $key) > 0;
    }

    /**
     * Empties this prefix, including tagged values. Locks, sessions and other prefixes are not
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
            $calls[] = ['kv.flush', ['bucket' => TagIndex::bucket(CoatcheckTagSet::idIn($id))]];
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
     * Returns a lock that belongs to its owner string. Any process that knows the string can
     * release the lock.
     *
     * @param int|float $seconds 0 for no expiry
     * @param string|null $owner by default a new secret
     */
    public function lock($name, $seconds = 0, $owner = null)
    {
        $name = CoatcheckLock::daemonName((string) $name);
        return new CoatcheckLock($this->client, $this->valuesBucket(), $name, $seconds, $owner);
    }

    public function restoreLock($name, $owner)
    {
        return $this->lock($name, 0, $owner);
    }

    /**
     * Releases all locks of this prefix.
     *
     * @throws CoatcheckException if the request fails
     */
    public function flushLocks(): bool
    {
        do {
            $held = $this->client->lockList('', self::LOCKS_AT_ONCE, $this->valuesBucket());
            $this->client->callAll(array_map(fn (array $lock): array => [
                'lock.force_release',
                ['bucket' => $this->valuesBucket(), 'name' => $lock['name']],
            ], $held));
        } while (count($held) === self::LOCKS_AT_ONCE);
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

    /** @param string $prefix the keyspace from now on */
    public function setPrefix($prefix)
    {
        $this->prefix = (string) $prefix;
    }

    public function client(): ClientInterface
    {
        return $this->client;
    }

    /** The name of the bucket with the values, and of the one with the locks. */
    public function valuesBucket(): string
    {
        return "laravel:$this->prefix";
    }

    /** The name of the bucket with the tags' ids. */
    public function tagsBucket(): string
    {
        return "laravel-tags:$this->prefix";
    }

    /** @internal */
    public function serialize(mixed $value): string
    {
        return $this->serializer->serialize($value);
    }

    /**
     * A value is a miss if it cannot be read back, because its class is missing or its bytes are
     * damaged.
     */
    private function read(?string $stored): mixed
    {
        try {
            return $stored === null ? null : $this->serializer->unserialize($stored);
        } catch (\UnexpectedValueException) {
            return null;
        }
    }

    /**
     * Stores the string "5" as the number 5, so that increment() works on it as on other stores.
     */
    private function rewriteAsDigits(string $key): bool
    {
        $stored = $this->values()->get($key);
        $value = $this->read($stored);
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
