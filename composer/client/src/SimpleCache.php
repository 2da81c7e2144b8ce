<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Psr16\CacheException;
use Coatcheck\Client\Psr16\InvalidCacheArgumentException;
use Coatcheck\Exception as CoatcheckException;
use Psr\SimpleCache\CacheInterface;

/**
 * A PSR-16 cache backed by one bucket. Compatible with psr/simple-cache 1, 2 and 3.
 *
 * Multi-key operations take one round trip. Errors are never reported as cache misses.
 *
 * @psalm-suppress MoreSpecificImplementedParamType psr/simple-cache 1 does not declare the types of keys
 */
final class SimpleCache implements CacheInterface
{
    private const RESERVED = '{}()/\\@:';
    private const MAX_KEY_LENGTH = 65_535;

    private readonly Serializer $serializer;
    private readonly KeyValueInterface $entries;

    /**
     * @param KeyValueInterface $bucket from Client::bucket(); clear() flushes it
     * @param int|null $defaultTtlSeconds applies to values set without a TTL; null for no expiry
     * @param bool|list<class-string> $allowedClasses the allowed_classes option of unserialize()
     * @param bool $evictable whether a full daemon may evict the values; never applies to increment()
     */
    public function __construct(
        private readonly KeyValueInterface $bucket,
        private readonly ?int $defaultTtlSeconds = null,
        bool|array $allowedClasses = true,
        bool $evictable = true,
    ) {
        $this->entries = $bucket->withEvictableWrites($evictable);
        $this->serializer = new Serializer($allowedClasses);
    }

    /**
     * @throws InvalidCacheArgumentException if an argument is invalid
     * @throws CacheException if the request fails
     */
    public function get($key, $default = null): mixed
    {
        return $this->decodeValue($this->fetch($key), $default);
    }

    /**
     * @param int|\DateInterval|null $ttl in seconds
     *
     * @throws InvalidCacheArgumentException if an argument is invalid
     * @throws CacheException if the request fails
     */
    public function set($key, $value, $ttl = null): bool
    {
        $key = self::validateKey($key);
        $ttlSeconds = $this->normalizeTtl($ttl);
        if ($ttlSeconds !== null && $ttlSeconds <= 0) {
            $this->execute(fn () => $this->bucket->del($key));
            return true;
        }
        return $this->execute(fn () => $this->entries->set($key, $this->serializer->serialize($value), $ttlSeconds));
    }

    /**
     * @throws InvalidCacheArgumentException if an argument is invalid
     * @throws CacheException if the request fails
     */
    public function delete($key): bool
    {
        $this->execute(fn () => $this->bucket->del(self::validateKey($key)));
        return true;
    }

    /** @throws CacheException if the request fails */
    public function clear(): bool
    {
        $this->execute(fn () => $this->bucket->flush());
        return true;
    }

    /**
     * @param iterable<string> $keys
     * @return iterable<string, mixed> an array, or a generator if an array would turn a key such as
     *     "12" into an integer
     *
     * @throws InvalidCacheArgumentException if an argument is invalid
     * @throws CacheException if the request fails
     *
     * @psalm-suppress InvalidReturnType, InvalidReturnStatement an array is returned only if its keys are strings
     */
    public function getMultiple($keys, $default = null): iterable
    {
        $stored = $this->execute(fn () => $this->bucket->mget(self::validateKeys($keys)));
        $values = array_map(fn (?string $value) => $this->decodeValue($value, $default), $stored);
        return array_filter(array_keys($values), is_int(...)) === [] ? $values : self::yieldWithStringKeys($values);
    }

    /**
     * @param iterable<array-key, mixed> $values
     * @param int|\DateInterval|null $ttl in seconds
     *
     * @throws InvalidCacheArgumentException if an argument is invalid
     * @throws CacheException if the request fails
     */
    public function setMultiple($values, $ttl = null): bool
    {
        $stored = [];
        foreach (self::validateIterable($values, 'values') as $key => $value) {
            // PHP turns an array key such as "12" into an integer
            $stored[self::validateKey(is_int($key) ? (string) $key : $key)] = $this->serializer->serialize($value);
        }
        $ttlSeconds = $this->normalizeTtl($ttl);
        if ($ttlSeconds !== null && $ttlSeconds <= 0) {
            $this->execute(fn () => $this->bucket->del(array_keys($stored)));
            return true;
        }
        return $this->execute(fn () => $this->entries->mset($stored, $ttlSeconds));
    }

    /**
     * @param iterable<string> $keys
     *
     * @throws InvalidCacheArgumentException if an argument is invalid
     * @throws CacheException if the request fails
     */
    public function deleteMultiple($keys): bool
    {
        $this->execute(fn () => $this->bucket->del(self::validateKeys($keys)));
        return true;
    }

    /**
     * @throws InvalidCacheArgumentException if an argument is invalid
     * @throws CacheException if the request fails
     */
    public function has($key): bool
    {
        return $this->fetch($key) !== null;
    }

    /**
     * Atomically increments an integer and preserves its TTL. Not part of PSR-16.
     *
     * @param float|null $ttlSeconds applies only if this call creates the key
     *
     * @throws InvalidCacheArgumentException if an argument is invalid
     * @throws CacheException if the request fails
     */
    public function increment(string $key, int $by = 1, ?float $ttlSeconds = null): int
    {
        return $this->execute(fn () => $this->bucket->incr(self::validateKey($key), $by, $ttlSeconds));
    }

    /** Reads with a plain get, which the near cache serves, and without the closure of execute(). */
    private function fetch(mixed $key): ?string
    {
        try {
            return $this->bucket->get(self::validateKey($key));
        } catch (CoatcheckException $exception) {
            throw new CacheException($exception->getMessage(), 0, $exception);
        }
    }

    private static function validateKey(mixed $key): string
    {
        return match (true) {
            !\is_string($key) => throw new InvalidCacheArgumentException(
                'a cache key must be a string, not ' . get_debug_type($key)
            ),
            $key === '' || \strlen($key) > self::MAX_KEY_LENGTH => throw new InvalidCacheArgumentException(
                'a cache key must be 1 to ' . self::MAX_KEY_LENGTH . ' bytes'
            ),
            \strpbrk($key, self::RESERVED) !== false => throw new InvalidCacheArgumentException(
                "the cache key \"$key\" contains one of the reserved characters " . self::RESERVED
            ),
            default => $key,
        };
    }

    /** @return list<string> */
    private static function validateKeys(mixed $keys): array
    {
        $validKeys = [];
        foreach (self::validateIterable($keys, 'keys') as $key) {
            $validKeys[] = self::validateKey($key);
        }
        return $validKeys;
    }

    private static function validateIterable(mixed $value, string $name): iterable
    {
        return is_iterable($value)
            ? $value
            : throw new InvalidCacheArgumentException("cache $name must be iterable, not " . get_debug_type($value));
    }

    /** @return float|null seconds from now, can be 0 or negative; null for no expiry */
    private function normalizeTtl(mixed $ttl): ?float
    {
        $ttl ??= $this->defaultTtlSeconds;
        if ($ttl instanceof \DateInterval) {
            $now = new \DateTimeImmutable();
            return (float) ($now->add($ttl)->format('U.u')) - (float) $now->format('U.u');
        }
        return $ttl === null || is_int($ttl)
            ? $ttl
            : throw new InvalidCacheArgumentException('a TTL must be null, int or DateInterval, not ' . get_debug_type($ttl));
    }

    /**
     * @param array<array-key, mixed> $values
     * @return \Generator<string, mixed>
     */
    private static function yieldWithStringKeys(array $values): \Generator
    {
        foreach ($values as $key => $value) {
            yield (string) $key => $value;
        }
    }

    /** Treats a value that cannot be unserialized as a cache miss. */
    private function decodeValue(?string $stored, mixed $default): mixed
    {
        if ($stored === null) {
            return $default;
        }
        try {
            return $this->serializer->unserialize($stored);
        } catch (\UnexpectedValueException) {
            return $default;
        }
    }

    /**
     * @template T
     * @param callable(): T $request
     * @return T
     */
    private function execute(callable $request): mixed
    {
        try {
            return $request();
        } catch (CoatcheckException $exception) {
            throw new CacheException($exception->getMessage(), 0, $exception);
        }
    }
}
