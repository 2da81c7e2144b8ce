<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Contracts\Cache\LockProvider;
use Illuminate\Contracts\Cache\Store;

/**
 * A view of a store through a set of tags. All operations, including counters and many(), derive
 * keys the same way, at the cost of one extra round trip to read the tag IDs.
 *
 * If a tag is flushed during a write, the writer detects this and deletes its own value.
 */
final class TaggedStore implements Store, LockProvider
{
    private const NO_EXPIRY = -1;
    private const MISSING = -2;

    public function __construct(private readonly CoatcheckStore $store, private readonly CoatcheckTagSet $tags)
    {
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function get($key)
    {
        return $this->store->get($this->tags->itemKey((string) $key));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function many(array $keys)
    {
        $ids = $this->tags->ids();
        $originalKeys = [];
        foreach ($keys as $key) {
            $originalKeys[TagIndex::itemKey($ids, (string) $key)] = $key;
        }
        return array_combine($originalKeys, $this->store->many(array_keys($originalKeys)));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function put($key, $value, $seconds)
    {
        return $this->writeItems([$key => $value], Arguments::toTtlSeconds($seconds));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function putMany(array $values, $seconds)
    {
        return $this->writeItems($values, Arguments::toTtlSeconds($seconds));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function forever($key, $value)
    {
        return $this->writeItems([$key => $value], null);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function add($key, $value, $seconds)
    {
        return $this->updateItem($key, fn (string $itemKey) => $this->store->add($itemKey, $value, $seconds));
    }

    /**
     * @throws \Coatcheck\Exception if the request fails
     * @throws \InvalidArgumentException if the amount is not an integer
     */
    public function increment($key, $value = 1)
    {
        return $this->updateItem($key, fn (string $itemKey) => $this->store->increment($itemKey, $value));
    }

    /**
     * @throws \Coatcheck\Exception if the request fails
     * @throws \InvalidArgumentException if the amount is not an integer
     */
    public function decrement($key, $value = 1)
    {
        return $this->updateItem($key, fn (string $itemKey) => $this->store->decrement($itemKey, $value));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function touch($key, $seconds)
    {
        return $this->updateItem($key, fn (string $itemKey) => $this->store->touch($itemKey, $seconds));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function forget($key)
    {
        return $this->remove([$this->tags->itemKey((string) $key)]) > 0;
    }

    /**
     * Removes the values that have at least one of the tags.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function flush()
    {
        $this->tags->flush();
        return true;
    }

    public function tags($names)
    {
        return $this->store->tags(is_array($names) ? $names : func_get_args());
    }

    public function lock($name, $seconds = 0, $owner = null)
    {
        return $this->store->lock($name, $seconds, $owner);
    }

    public function restoreLock($name, $owner)
    {
        return $this->store->restoreLock($name, $owner);
    }

    public function getPrefix()
    {
        return $this->store->getPrefix();
    }

    /** @param array<array-key, mixed> $values */
    private function writeItems(array $values, ?float $ttlSeconds): bool
    {
        if ($values === []) {
            return true;
        }
        $ids = $this->tags->ids();
        $ttlMs = $ttlSeconds === null ? null : (int) ceil($ttlSeconds * 1000);
        $calls = [];
        $itemKeys = [];
        foreach ($values as $key => $value) {
            $itemKey = TagIndex::itemKey($ids, (string) $key);
            $itemKeys[] = $itemKey;
            $params = ['key' => $itemKey, 'value' => $this->store->serialize($value)];
            $ttl = $ttlMs === null ? [] : ['ttl_ms' => $ttlMs];
            $calls[] = ['kv.set', ['bucket' => $this->store->valuesBucket()] + $params + $ttl];
            array_push($calls, ...TagIndex::buildInsertCalls($itemKey, $ttlMs));
        }
        array_push($calls, ...$this->tags->buildExtendCalls($ids, $ttlMs), ...$this->tags->buildLookupCalls());
        $responses = $this->store->client()->callAll($calls);
        $this->removeIfFlushed($itemKeys, $ids, $ids === [] ? [] : array_pop($responses));
        return true;
    }

    /** Runs an operation that may change the value's expiry, and updates the index to match. */
    private function updateItem(mixed $key, \Closure $operation): mixed
    {
        $ids = $this->tags->ids();
        $itemKey = TagIndex::itemKey($ids, (string) $key);
        $result = $operation($itemKey);
        if ($result !== false && $ids !== []) {
            $this->syncIndexTtl($itemKey, $ids);
        }
        return $result;
    }

    /** @param non-empty-list<string> $ids */
    private function syncIndexTtl(string $itemKey, array $ids): void
    {
        // Read the index entry's TTL first. Otherwise the time between the two reads could make it
        // appear to expire before the value.
        [$entryMs, $valueMs, $stored] = $this->store->client()->callAll([
            ['kv.ttl', ['bucket' => TagIndex::bucket($ids[0]), 'key' => $itemKey]],
            ['kv.ttl', ['bucket' => $this->store->valuesBucket(), 'key' => $itemKey]],
            ...$this->tags->buildLookupCalls(),
            ...$this->tags->buildExtendCalls($ids, 1),
        ]);
        $isInSync = match ($valueMs) {
            self::MISSING => true,
            self::NO_EXPIRY => $entryMs === self::NO_EXPIRY,
            default => $entryMs >= $valueMs,
        };
        if (!$isInSync) {
            $ttlMs = $valueMs === self::NO_EXPIRY ? null : max(1, $valueMs);
            $calls = [...TagIndex::buildInsertCalls($itemKey, $ttlMs), ...$this->tags->buildExtendCalls($ids, $ttlMs)];
            $responses = $this->store->client()->callAll([...$calls, ...$this->tags->buildLookupCalls()]);
            $stored = array_pop($responses);
        }
        $this->removeIfFlushed([$itemKey], $ids, $stored);
    }

    /**
     * @param non-empty-list<string> $itemKeys
     * @param list<string> $ids the tag IDs that the write used
     * @param list<string|null> $stored the stored tag IDs, read after the write
     */
    private function removeIfFlushed(array $itemKeys, array $ids, array $stored): void
    {
        if ($this->tags->parseIds($stored) !== $ids) {
            $this->remove($itemKeys);
        }
    }

    /** @param non-empty-list<string> $itemKeys */
    private function remove(array $itemKeys): int
    {
        $calls = TagIndex::buildDeleteCalls($this->store->valuesBucket(), $itemKeys);
        $responses = $this->store->client()->callAll($calls);
        return array_pop($responses);
    }
}
