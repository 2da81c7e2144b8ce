<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Duration;
use Coatcheck\Client\KeyValueInterface;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\TooLargeException;
use Symfony\Component\Cache\Marshaller\DefaultMarshaller;
use Symfony\Component\Cache\Marshaller\MarshallerInterface;

/**
 * Item storage shared by both cache adapters. Each namespace has its own bucket, so a pool can be
 * cleared in constant time without affecting others.
 *
 * @internal
 */
trait CoatcheckAdapterTrait
{
    private KeyValueInterface $items;
    private string $namespacePrefix;
    private MarshallerInterface $marshaller;

    /** Does nothing, because the daemon removes expired items. */
    public function prune(): bool
    {
        return true;
    }

    /** @return string the name of the pool's bucket */
    private function init(ClientInterface $client, string $bucket, string $namespace, ?MarshallerInterface $marshaller): string
    {
        $name = $namespace === '' ? $bucket : "$bucket:$namespace";
        $this->items = $client->bucket($name);
        $this->namespacePrefix = $namespace === '' ? '' : "$namespace:";
        $this->marshaller = $marshaller ?? new DefaultMarshaller();
        $this->setCallbackWrapper((new StampedeProtection($client, $name))->__invoke(...));
        return $name;
    }

    /**
     * Fetches items in one round trip, unless the response exceeds the frame size limit.
     *
     * In a batch, an item that cannot be unmarshalled is a miss. For a single item, the exception
     * is rethrown so that Symfony logs it.
     */
    protected function doFetch(array $ids): array
    {
        $values = [];
        foreach ($this->fetchRaw($ids) as $id => $stored) {
            try {
                $values[$id] = $this->marshaller->unmarshall($stored);
            } catch (\Exception $e) {
                if (count($ids) === 1) {
                    throw $e;
                }
            }
        }
        return $values;
    }

    protected function doHave(string $id): bool
    {
        return $this->items->exists($id) === 1;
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
        } else {
            foreach (array_chunk(iterator_to_array($this->items->keys($namespace), false), 1000) as $ids) {
                $this->items->del($ids);
            }
        }
        return true;
    }

    /**
     * Stores values in one round trip.
     *
     * @return list<string> the IDs that could not be saved
     *
     * @throws CoatcheckException if the only item is rejected, so that Symfony logs the reason
     */
    protected function doSave(array $values, int $lifetime): array
    {
        $marshalled = $this->marshaller->marshall($values, $failed);
        $ttl = $lifetime > 0 ? ['ttl_ms' => Duration::ttlToMs($lifetime, 'lifetime')] : [];
        $calls = [];
        foreach ($marshalled as $id => $value) {
            $calls[$id] = ['kv.set', ['key' => (string) $id, 'value' => $value] + $ttl];
        }
        // Unlike mset(), a pipeline reports which items failed.
        $errors = array_filter($this->items->pipeline($calls), static fn ($result) => $result instanceof CoatcheckException);
        if (count($values) === 1 && $errors !== []) {
            throw reset($errors);
        }
        return array_map(strval(...), [...array_values($failed ?? []), ...array_keys($errors)]);
    }

    /**
     * Fetches marshalled values, splitting the batch in half if it exceeds the frame size limit.
     *
     * @param array<array-key, string> $ids
     * @return array<array-key, string>
     */
    private function fetchRaw(array $ids): array
    {
        try {
            return array_filter($this->items->mget($ids), is_string(...));
        } catch (TooLargeException $e) {
            if (count($ids) < 2) {
                throw $e;
            }
            [$firstHalf, $secondHalf] = array_chunk($ids, intdiv(count($ids) + 1, 2));
            return $this->fetchRaw($firstHalf) + $this->fetchRaw($secondHalf);
        }
    }
}
