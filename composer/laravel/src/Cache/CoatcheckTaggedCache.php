<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Cache\Repository;
use Illuminate\Cache\TaggedCache;

/**
 * Delegates tagging to TaggedStore, so that many() and putMany() stay batched.
 *
 * @property TaggedStore $store
 * @property CoatcheckTagSet $tags
 */
final class CoatcheckTaggedCache extends TaggedCache
{
    use CreatesLimiters;

    /** @throws \Coatcheck\Exception if the request fails */
    public function many(array $keys)
    {
        return Repository::many($keys);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function putMany(array $values, $ttl = null)
    {
        return $values === [] || Repository::putMany($values, $ttl);
    }

    /**
     * Before Laravel 13, the repository would pass the key to the store without qualifying it.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function touch($key, $ttl)
    {
        return method_exists(Repository::class, 'touch')
            ? parent::touch($key, $ttl)
            : $this->store->touch($this->itemKey($key), $this->getSeconds($ttl));
    }

    /** Exists for compatibility with Redis. Index entries expire with their values. */
    public function flushStale(): bool
    {
        return true;
    }

    /** @return CoatcheckStore the store without tags, as with Laravel's drivers */
    public function getStore()
    {
        return $this->store->untagged;
    }

    /**
     * Returns the current key of an item in the store. It changes when a tag is first written to or
     * flushed.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function taggedItemKey($key)
    {
        return TagIndex::itemKey($this->tags->findIds() ?? [], $this->itemKey($key));
    }

    /** flexible() also uses the result to name its lock and its deferred callback. */
    protected function itemKey($key)
    {
        return $this->tags->qualifyKey($key);
    }
}
