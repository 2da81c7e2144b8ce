<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Contracts\Cache\Store;

/**
 * A view of a store through a set of tags, at the cost of one extra request to read the tag IDs.
 * Laravel's repository qualifies single keys with itemKey(), but not those of many() and putMany().
 *
 * If a tag is flushed during a write, the writer detects this and deletes its own value.
 *
 * @internal
 *
 * @mixin CoatcheckStore
 */
final class TaggedStore implements Store, FlushesLocks
{
    /** @param CoatcheckStore $store has the values. It differs from $untagged if a tag separates the tenants */
    public function __construct(private readonly CoatcheckStore $store, private readonly CoatcheckTagSet $tags, public readonly CoatcheckStore $untagged)
    {
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function get($key)
    {
        $ids = $this->tags->findIds();
        return $ids === null ? null : $this->store->get(TagIndex::itemKey($ids, $key));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function many(array $keys)
    {
        $ids = $this->tags->findIds();
        if ($ids === null) {
            return array_fill_keys($keys, null);
        }
        $originalKeys = [];
        foreach ($keys as $key) {
            $originalKeys[TagIndex::itemKey($ids, $this->tags->qualifyKey($key))] = $key;
        }
        return array_combine($originalKeys, $this->store->many(array_keys($originalKeys)));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function put($key, $value, $seconds)
    {
        return $this->writeItems([$key => $value], Arguments::toTtlParams($seconds));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function putMany(array $values, $seconds)
    {
        $keys = array_map($this->tags->qualifyKey(...), array_keys($values));
        return $this->writeItems(array_combine($keys, $values), Arguments::toTtlParams($seconds));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function forever($key, $value)
    {
        return $this->writeItems([$key => $value], []);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function add($key, $value, $seconds)
    {
        $add = fn (string $itemKey) => $this->store->add($itemKey, $value, $seconds);
        return $this->updateItem($key, $add, Arguments::toTtlParams($seconds), writesState: true);
    }

    /**
     * @throws \Coatcheck\Exception if the request fails
     * @throws \InvalidArgumentException if the amount is not an integer
     */
    public function increment($key, $value = 1)
    {
        // An existing counter retains its TTL, and so must its index entries.
        $increment = fn (string $itemKey) => $this->store->increment($itemKey, $value);
        return $this->updateItem($key, $increment, ['keepttl' => true], writesState: true);
    }

    /**
     * @throws \Coatcheck\Exception if the request fails
     * @throws \InvalidArgumentException if the amount is not an integer
     */
    public function decrement($key, $value = 1)
    {
        return $this->increment($key, -Arguments::toInteger($value));
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function touch($key, $seconds)
    {
        $touch = fn (string $itemKey) => $this->store->touch($itemKey, $seconds);
        $indexOptions = Arguments::toTtlParams($seconds) + ['evictable' => $this->store->evictable];
        return $this->tags->findIds() !== null && $this->updateItem($key, $touch, $indexOptions, writesState: false);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function forget($key)
    {
        $ids = $this->tags->findIds();
        return $ids !== null && $this->remove([Arguments::toKey(TagIndex::itemKey($ids, $key))], $ids) > 0;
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
        return $this->untagged->tags(is_array($names) ? $names : func_get_args());
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function flushLocks(): bool
    {
        return $this->untagged->flushLocks();
    }

    public function hasSeparateLockStore(): bool
    {
        return $this->store->hasSeparateLockStore();
    }

    public function getPrefix()
    {
        return $this->store->getPrefix();
    }

    /** Forwards the methods that do not depend on tags, such as lock(). */
    public function __call(string $method, array $arguments): mixed
    {
        $isLock = $this->store !== $this->untagged && ($method === 'lock' || $method === 'restoreLock');
        $isFormer = $isLock && $this->untagged->hasFormerLock((string) ($arguments[0] ?? $arguments['name']), $this->store->locksBucket());
        return ($isFormer ? $this->store : $this->untagged)->$method(...$arguments);
    }

    /**
     * @param non-empty-array<string, mixed> $values
     * @param array{ttl_ms?: int} $ttl
     */
    private function writeItems(array $values, array $ttl): bool
    {
        $ids = $this->tags->findOrCreateIds();
        $options = $ttl + ['evictable' => $this->store->evictable];
        $calls = [];
        $itemKeys = [];
        foreach ($values as $key => $value) {
            $itemKey = Arguments::toKey(TagIndex::itemKey($ids, $key));
            $itemKeys[] = $itemKey;
            $params = ['key' => $itemKey, 'value' => $this->store->serialize($value)];
            $params += $ttl !== [] && $this->store->mayBeState($params['value']) ? ['evict_last' => true] : [];
            $calls[] = ['kv.set', ['bucket' => $this->store->valuesBucket()] + $params + $options];
            array_push($calls, ...TagIndex::buildInsertCalls($itemKey, $ids, $options));
        }
        $this->finishWrite($calls, $itemKeys, $ids);
        return true;
    }

    /**
     * Runs an operation whose result depends on the current value. A concurrent flush may have
     * deleted that value already, so the operation is then undone and repeated with the new IDs.
     *
     * @param array<string, mixed> $indexOptions see TagIndex::buildInsertCalls()
     * @param bool $writesState whether the value cannot be evicted; its tag IDs then must not be either
     */
    private function updateItem(string $key, \Closure $operation, array $indexOptions, bool $writesState): mixed
    {
        do {
            $ids = $this->tags->findOrCreateIds();
            $itemKey = Arguments::toKey(TagIndex::itemKey($ids, $key));
            $result = $operation($itemKey);
            if ($result === false) {
                return false;
            }
            $calls = TagIndex::buildInsertCalls($itemKey, $ids, $indexOptions);
            if ($writesState && $this->store->evictable) {
                array_push($calls, ...$this->tags->buildRetainCalls($ids));
            }
        } while (!$this->finishWrite($calls, [$itemKey], $ids));
        return $result;
    }

    /**
     * Sends the last calls of a write, and removes its values if a tag was flushed in the meantime.
     *
     * @param list<array{string, array<string, mixed>}> $calls
     * @param non-empty-list<string> $itemKeys
     * @param list<string> $ids the tag IDs that the write used
     * @return bool false if the values were removed
     */
    private function finishWrite(array $calls, array $itemKeys, array $ids): bool
    {
        $responses = $this->store->client()->callAll([...$calls, ...$this->tags->buildLookupCalls()]);
        if ($ids === [] || array_pop($responses) === $ids) {
            return true;
        }
        $this->remove($itemKeys, $ids);
        return false;
    }

    /**
     * @param non-empty-list<string> $itemKeys
     * @param array<string> $ids
     */
    private function remove(array $itemKeys, array $ids): int
    {
        $calls = TagIndex::buildDeleteCalls($this->store->valuesBucket(), array_fill_keys($itemKeys, $ids));
        $responses = $this->store->client()->callAll($calls);
        return array_pop($responses);
    }
}
