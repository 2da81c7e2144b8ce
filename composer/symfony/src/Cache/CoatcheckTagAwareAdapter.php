<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\KeyValueInterface;
use Symfony\Component\Cache\Adapter\AbstractTagAwareAdapter;
use Symfony\Component\Cache\Marshaller\MarshallerInterface;
use Symfony\Component\Cache\PruneableInterface;

/**
 * A cache pool with tagged items. invalidateTags() takes one round trip, however many items there
 * are, and applies to all processes at once. Reading takes one round trip, or two when there are
 * tagged items among the hits.
 *
 * Each tag in use has a version, which is a random number. An item has the versions of its tags,
 * and is valid while they are the same. So a tag is invalidated by deleting its version. The daemon
 * may evict versions like other values. That only causes misses, and an old item never comes back.
 *
 * No item lives longer than $maxLifetime, because its tags must outlive it and should not live
 * forever.
 */
final class CoatcheckTagAwareAdapter extends AbstractTagAwareAdapter implements PruneableInterface
{
    use ItemPool {
        doFetch as private fetchItems;
        doClear as private clearItems;
        doSave as private saveItems;
    }

    /** 100 days, in seconds. */
    public const DEFAULT_MAX_LIFETIME = 8_640_000;

    private const VERSION_BYTES = 8;

    /** The versions, by tag. */
    private readonly KeyValueInterface $tags;

    /**
     * @param int $defaultLifetime in seconds, for items without a lifetime; 0 for $maxLifetime
     * @param string $bucket the prefix of this adapter's bucket names
     * @param int $maxLifetime in seconds
     */
    public function __construct(
        ClientInterface $client,
        private readonly string $poolNamespace = '',
        int $defaultLifetime = 0,
        ?MarshallerInterface $marshaller = null,
        string $bucket = CoatcheckAdapter::DEFAULT_BUCKET,
        private readonly int $maxLifetime = self::DEFAULT_MAX_LIFETIME,
    ) {
        parent::__construct($poolNamespace, $defaultLifetime);
        // A namespace cannot contain an @, so no pool uses this bucket.
        $this->tags = $client->bucket($this->connect($client, $bucket, $poolNamespace, $marshaller) . '@tags');
    }

    protected function doFetch(array $ids): array
    {
        $items = array_filter($this->fetchItems($ids), is_array(...));
        $tags = [];
        foreach ($items as $item) {
            $tags += $item['versions'] ?? [];
        }
        $current = $tags === [] ? [] : $this->tags->mget(array_keys($tags));
        return array_filter($items, static fn (array $item) => self::isCurrent($item['versions'] ?? [], $current));
    }

    protected function doHave(string $id): bool
    {
        return $this->doFetch([$id]) !== [];
    }

    protected function doClear(string $namespace): bool
    {
        if ($namespace === $this->root) {
            $this->tags->flush();
        }
        return $this->clearItems($namespace);
    }

    protected function doSave(array $values, int $lifetime, array $addTagData = [], array $removeTagData = []): array
    {
        $lifetime = $lifetime > 0 ? min($lifetime, $this->maxLifetime) : $this->maxLifetime;
        $tags = [];
        foreach ($values as $value) {
            $tags += array_fill_keys($value['tags'], true);
        }
        $versions = $this->claim(array_keys($tags), $lifetime);
        foreach ($values as $id => $value) {
            $values[$id]['versions'] = array_intersect_key($versions, array_fill_keys($value['tags'], true));
        }
        return $this->saveItems($values, $lifetime);
    }

    /**
     * The parent class reads each item's tags first. That is not needed here, because the index has
     * no entries for items.
     */
    protected function doDeleteYieldTags(array $ids): iterable
    {
        $this->doDelete($ids);
        return [];
    }

    protected function doDeleteTagRelations(array $tagData): bool
    {
        return true;
    }

    protected function doInvalidate(array $tagIds): bool
    {
        $this->tags->del(array_map($this->tag(...), $tagIds));
        return true;
    }

    /**
     * Returns the versions of tags for new items with this lifetime. Creates missing versions. They
     * expire after twice the lifetime. This takes one round trip, or two when a tag would not
     * outlive the items.
     *
     * @param list<array-key> $tags
     * @return array<array-key, string> by tag
     */
    private function claim(array $tags, int $lifetimeSeconds): array
    {
        $ttlMs = 2 * $lifetimeSeconds * 1000;
        $calls = $fresh = [];
        foreach ($tags as $tag) {
            $fresh[$tag] = random_bytes(self::VERSION_BYTES);
            $calls["set $tag"] = ['kv.set', [
                'key' => (string) $tag, 'value' => $fresh[$tag], 'nx' => true, 'get' => true, 'ttl_ms' => $ttlMs,
            ]];
            $calls["ttl $tag"] = ['kv.ttl', ['key' => (string) $tag]];
        }
        $answers = $this->tags->callAll($calls);
        $short = [];
        foreach ($tags as $tag) {
            $fresh[$tag] = $answers["set $tag"][1] ?? $fresh[$tag];
            if ($answers["ttl $tag"] < $lifetimeSeconds * 1000) {
                $short[] = ['kv.expire', ['key' => (string) $tag, 'ttl_ms' => $ttlMs]];
            }
        }
        $this->tags->callAll($short);
        return $fresh;
    }

    /**
     * @param array<array-key, string> $versions of the item's tags when it was saved
     * @param array<array-key, string|null> $current
     */
    private static function isCurrent(array $versions, array $current): bool
    {
        foreach ($versions as $tag => $version) {
            if ($current[$tag] !== $version) {
                return false;
            }
        }
        return true;
    }

    /**
     * Returns a tag's name from Symfony's tag id. The id begins with the namespace and a marker
     * between control characters.
     */
    private function tag(string $tagId): string
    {
        $afterNamespace = $this->poolNamespace === '' ? $tagId : substr($tagId, strlen($this->poolNamespace) + 1);
        return preg_split('/[\x00\x01]tags[\x00\x01]/', $afterNamespace, 2)[1];
    }
}
