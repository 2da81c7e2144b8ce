<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\Client\Client;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\KeyValueInterface;
use Coatcheck\Exception as CoatcheckException;
use Symfony\Component\Cache\Adapter\TagAwareAdapterInterface;
use Symfony\Component\Cache\CacheItem;
use Symfony\Component\Cache\Marshaller\DefaultMarshaller;
use Symfony\Component\Cache\Marshaller\MarshallerInterface;

/**
 * Item storage shared by both cache adapters. Each namespace has its own bucket, so a pool can be
 * cleared in constant time without affecting others.
 *
 * Reads use only get() and mget(), because the near cache serves nothing else.
 *
 * @internal
 */
trait CoatcheckAdapterTrait
{
    private KeyValueInterface|PinnedBucket $items;
    private string $namespacePrefix;
    private MarshallerInterface $marshaller;
    private bool $hasDefaultMarshaller;

    /**
     * Set for a cache that shares its namespace with state. It ignores the pin, but records it before
     * writing, or its items would pass for the state of an earlier version in the same directory.
     */
    private ?\Closure $recordPin = null;

    private bool $holdsRateLimits = false;

    /**
     * @param array<mixed> $options see Client::connect()
     *
     * @throws \InvalidArgumentException if the DSN or an option is invalid
     */
    public static function createConnection(string $dsn, array $options = []): ClientInterface
    {
        return Client::connect($dsn, $options);
    }

    /** Does nothing, because the daemon removes expired items. */
    public function prune(): bool
    {
        return true;
    }

    /** @return \Closure(): string returns the name of the pool's bucket */
    private function init(
        ClientInterface $client,
        string $bucket,
        string $namespace,
        ?MarshallerInterface $marshaller,
        bool $evictable,
        ?NamespacePin $pin,
    ): \Closure {
        // The namespace "a:b" is the sub-namespace "b" of "a", so they share a bucket.
        [$root] = explode(':', $namespace);
        $name = $root === '' ? $bucket : "$bucket:" . (strlen($root) > 128 ? hash('sha256', $root) : $root);
        $this->namespacePrefix = $root === '' ? '' : "$root:";
        $this->marshaller = $marshaller ?? new DefaultMarshaller();
        $this->hasDefaultMarshaller = $this->marshaller::class === DefaultMarshaller::class;
        $resolve = null;
        // A pool that is derived from a pinned one inherits the pin, but has its own namespace.
        if ($pin !== null && $pin->ownNamespace === $root) {
            $format = is_a(self::class, TagAwareAdapterInterface::class, true) ? 'tagged' : 'plain';
            $resolve = static fn (): string => $pin->resolve($client, $bucket, $format);
        }
        if ($resolve === null || $evictable) {
            $this->recordPin = $resolve;
            $this->items = $client->bucket($name)->withEvictableWrites($evictable);
            return static fn (): string => $name;
        }
        $this->items = new PinnedBucket($this->namespacePrefix, static function () use ($client, $bucket, $evictable, $resolve): array {
            $pinned = $resolve();
            return [$client->bucket("$bucket:$pinned")->withEvictableWrites($evictable), "$pinned:"];
        });
        return static fn (): string => "$bucket:" . $resolve();
    }

    /**
     * Fetches items in one round trip, unless the response exceeds the frame size limit.
     *
     * An item that cannot be unmarshalled is logged, and does not affect the rest of its batch.
     */
    protected function doFetch(array $ids): array
    {
        if (\count($ids) === 1) {
            $id = \current($ids);
            $stored = $this->items->get($id);
            if ($stored === null) {
                return [];
            }
            // A serialized string or integer loads no class, so it needs none of the marshaller's care.
            $type = $this->hasDefaultMarshaller ? $stored[0] ?? '' : '';
            $value = $type === 's' || $type === 'i' ? \unserialize($stored) : false;
            return [$id => $value === false ? $this->marshaller->unmarshall($stored) : $value];
        }
        $batch = $this->items->mget($ids);
        return ($this->hasDefaultMarshaller ? self::unserializeBatch($batch) : null) ?? $this->unmarshallBatch($batch);
    }

    protected function doHave(string $id): bool
    {
        return $this->items->get($id) !== null;
    }

    protected function doDelete(array $ids): bool
    {
        $this->items->del($ids);
        return true;
    }

    /** Runs in constant time when clearing the entire pool; otherwise scans for the prefix. */
    protected function doClear(string $namespace): bool
    {
        if ($namespace === $this->namespacePrefix) {
            $this->items->flush();
            return true;
        }
        $cursor = 0;
        $failure = null;
        do {
            [$cursor, $ids] = $this->items->scan($namespace, $cursor);
            try {
                $this->items->del($ids);
            } catch (CoatcheckException $e) { // on a full disk, each delete takes effect, but throws
                $failure ??= $e;
            }
        } while ($cursor !== 0);
        return $failure === null ? true : throw $failure;
    }

    /**
     * Stores values in one round trip.
     *
     * @return list<string> the IDs that could not be saved
     *
     * @throws CoatcheckException if an item is rejected; Symfony then saves each item separately
     */
    protected function doSave(array $values, int $lifetime): array
    {
        $this->recordPin?->__invoke();
        $marshalled = $this->marshaller->marshall($values, $failed);
        // A lifetime beyond the protocol's range, which is 31,000 years, means no expiry.
        $ttl = $lifetime > 0 && $lifetime <= 1e12 ? $lifetime : null;
        if ($ttl !== null && $this->holdsRateLimits) {
            foreach ($marshalled as $id => $value) {
                $this->items->call('kv.set', ['key' => (string) $id, 'value' => $value, 'ttl_ms' => $ttl * 1000, 'bookkeeping' => true]);
            }
        } else {
            $this->items->mset($marshalled, $ttl);
        }
        return array_map(strval(...), array_values($failed ?? []));
    }

    /**
     * @param array<array-key, string|null> $batch
     * @return array<array-key, mixed>
     */
    private function unmarshallBatch(array $batch): array
    {
        $values = [];
        foreach (array_filter($batch, is_string(...)) as $id => $stored) {
            try {
                $values[$id] = $this->marshaller->unmarshall($stored);
            } catch (\Exception $e) {
                /** @psalm-suppress InternalMethod logs a failure as Symfony's adapters do */
                CacheItem::log($this->logger, 'Failed to fetch key "{key}": ' . $e->getMessage(), [
                    'key' => $id, 'exception' => $e, 'cache-adapter' => get_debug_type($this),
                ]);
            }
        }
        return $values;
    }

    /**
     * A shortcut for DefaultMarshaller, which changes unserialize_callback_func for every item.
     *
     * @param array<array-key, string|null> $batch
     * @return array<array-key, mixed>|null null if an item may be invalid; the marshaller then
     *     decides, and reports the error
     */
    private static function unserializeBatch(array $batch): ?array
    {
        $values = [];
        $callback = \ini_set('unserialize_callback_func', DefaultMarshaller::class . '::handleUnserializeCallback');
        try {
            foreach ($batch as $id => $stored) {
                if ($stored === null) {
                    continue;
                }
                $value = ($stored[0] ?? '') === "\0" ? \igbinary_unserialize($stored) : \unserialize($stored);
                if ($value === false || $value === null) {
                    return null;
                }
                $values[$id] = $value;
            }
            return $values;
        } catch (\Throwable) {
            return null;
        } finally {
            \ini_set('unserialize_callback_func', $callback);
        }
    }
}
