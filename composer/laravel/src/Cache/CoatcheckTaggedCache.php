<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Cache\Repository;
use Illuminate\Cache\TaggedCache;

/**
 * Delegates key tagging to TaggedStore and passes keys through unchanged, so that many() and
 * putMany() stay batched.
 */
final class CoatcheckTaggedCache extends TaggedCache
{
    public function __construct(TaggedStore $store, private readonly CoatcheckTagSet $tagSet)
    {
        parent::__construct($store, $tagSet);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function many(array $keys)
    {
        return Repository::many($keys);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function putMany(array $values, $ttl = null)
    {
        return Repository::putMany($values, $ttl);
    }

    /**
     * Returns the current key of an item in the store.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function taggedItemKey($key)
    {
        return $this->tagSet->itemKey((string) $key);
    }

    protected function itemKey($key)
    {
        return $key;
    }
}
