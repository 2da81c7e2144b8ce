<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\KeyValueInterface;
use Symfony\Component\Cache\Adapter\AbstractTagAwareAdapter;
use Symfony\Component\Cache\Marshaller\MarshallerInterface;
use Symfony\Component\Cache\PruneableInterface;

/**
 * A tag-aware cache adapter. invalidateTags() takes one round trip regardless of the number of
 * items. Reads take one round trip, or two if any hit is tagged.
 *
 * Each tag has a random version. An item records the versions of its tags and is valid only while
 * they match, so deleting a version invalidates the tag. Evicting a version is safe: it causes
 * misses, but never resurrects an invalidated item.
 *
 * Item lifetimes are capped at $maxLifetime, so that versions can outlive their items and still
 * expire.
 *
 * The parent class is internal to Symfony, so composer.json conflicts with the next major version
 * of symfony/cache. A tighter bound would also block applications that do not use this adapter,
 * because FrameworkBundle requires that component.
 *
 * @psalm-suppress InternalClass, InternalMethod
 */
final class CoatcheckTagAwareAdapter extends AbstractTagAwareAdapter implements PruneableInterface
{
    use CoatcheckAdapterTrait {
        doFetch as private fetchItems;
        doClear as private clearItems;
        doSave as private saveItems;
    }

    /** 100 days, in seconds. */
    public const DEFAULT_MAX_LIFETIME = 8_640_000;

    private const VERSION_BYTES = 8;

    /** @var KeyValueInterface|\Closure(): KeyValueInterface maps each tag to its current version; a closure if there is a pin */
    private readonly KeyValueInterface|\Closure $tags;

    /**
     * @param int $defaultLifetime in seconds, for items without a lifetime; 0 for $maxLifetime
     * @param string $bucket the prefix of this adapter's bucket names
     * @param int $maxLifetime in seconds
     * @param bool $evictable false for a pool whose items are state, which a full daemon must not evict
     * @param NamespacePin|null $pin set by the bundle for a pool whose items must outlive a release
     *
     * @throws \Psr\Cache\InvalidArgumentException if the namespace contains reserved characters
     */
    public function __construct(
        ClientInterface $client,
        private readonly string $poolNamespace = '',
        int $defaultLifetime = 0,
        ?MarshallerInterface $marshaller = null,
        string $bucket = CoatcheckAdapter::DEFAULT_BUCKET,
        private readonly int $maxLifetime = self::DEFAULT_MAX_LIFETIME,
        bool $evictable = true,
        ?NamespacePin $pin = null,
    ) {
        parent::__construct($poolNamespace, $defaultLifetime);
        $findItemsBucket = $this->init($client, $bucket, $poolNamespace, $marshaller, $evictable, $pin);
        // "@" is not allowed in namespaces, so this name cannot collide with another pool.
        $openTags = static fn (): KeyValueInterface => $client->bucket($findItemsBucket() . '@tags')->withEvictableWrites($evictable);
        $this->tags = $pin === null ? $openTags() : $openTags;
    }

    protected function doFetch(array $ids): array
    {
        $items = $this->fetchItems($ids);
        $tags = [];
        foreach ($items as $item) {
            $tags += $item['versions'] ?? [];
        }
        if ($tags === []) {
            return $items;
        }
        $current = $this->openTags()->mget(\array_keys($tags));
        foreach ($items as $id => $item) {
            foreach ($item['versions'] ?? [] as $tag => $version) {
                if ($current[$tag] !== $version) {
                    unset($items[$id]);
                }
            }
        }
        return $items;
    }

    protected function doHave(string $id): bool
    {
        return $this->doFetch([$id]) !== [];
    }

    protected function doClear(string $namespace): bool
    {
        if ($namespace === $this->namespacePrefix) {
            $this->openTags()->flush();
        }
        return $this->clearItems($namespace);
    }

    protected function doSave(array $values, int $lifetime, array $addTagData = [], array $removeTagData = []): array
    {
        $lifetime = $lifetime > 0 ? min($lifetime, $this->maxLifetime) : $this->maxLifetime;
        // The namespace version of enableVersioning() is a plain string, and has no tags.
        $tagged = array_filter($values, static fn (mixed $value): bool => ($value['tags'] ?? []) !== []);
        $tags = [];
        foreach ($tagged as $value) {
            $tags += array_fill_keys($value['tags'], true);
        }
        $versions = $this->ensureTagVersions(array_keys($tags), $lifetime);
        foreach ($tagged as $id => $value) {
            $values[$id]['versions'] = array_intersect_key($versions, array_fill_keys($value['tags'], true));
        }
        return $this->saveItems($values, $lifetime);
    }

    /** Skips reading the items' tags, because there are no tag-to-item relations to clean up. */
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
        $this->openTags()->del(array_map($this->parseTagName(...), $tagIds));
        return true;
    }

    /**
     * Returns the tags' versions, creating missing ones and extending those that would expire
     * before the items. Versions get twice the item lifetime, so most saves can skip the second
     * round trip. A cluster batches all of these methods, unlike kv.set with `get`.
     *
     * @param list<array-key> $tags
     * @return array<array-key, string> by tag
     */
    private function ensureTagVersions(array $tags, int $lifetimeSeconds): array
    {
        $ttlMs = 2 * $lifetimeSeconds * 1000;
        $calls = [];
        $versions = [];
        foreach ($tags as $tag) {
            $versions[$tag] = random_bytes(self::VERSION_BYTES);
            $calls["set $tag"] = ['kv.setnx', ['key' => (string) $tag, 'value' => $versions[$tag], 'ttl_ms' => $ttlMs]];
            $calls["get $tag"] = ['kv.get', ['key' => (string) $tag]];
            $calls["ttl $tag"] = ['kv.ttl', ['key' => (string) $tag]];
        }
        $responses = $this->openTags()->callAll($calls);
        $extendCalls = [];
        foreach ($tags as $tag) {
            // If the tag was just invalidated, the unused version makes the items misses.
            $versions[$tag] = $responses["get $tag"] ?? $versions[$tag];
            if ($responses["ttl $tag"] < $lifetimeSeconds * 1000) {
                $extendCalls[] = ['kv.expire', ['key' => (string) $tag, 'ttl_ms' => $ttlMs]];
            }
        }
        $this->openTags()->callAll($extendCalls);
        return $versions;
    }

    private function openTags(): KeyValueInterface
    {
        return $this->tags instanceof \Closure ? ($this->tags)() : $this->tags;
    }

    /** Strips the namespace and the "\0tags\0" (or "\1tags\1") prefix from a Symfony tag ID. */
    private function parseTagName(string $tagId): string
    {
        $afterNamespace = $this->poolNamespace === '' ? $tagId : substr($tagId, strlen($this->poolNamespace) + 1);
        return preg_split('/[\x00\x01]tags[\x00\x01]/', $afterNamespace, 2)[1];
    }
}
