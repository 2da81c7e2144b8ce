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
 * The common part of the adapters: the items of a pool. Each namespace has its own bucket, so
 * clearing a pool takes constant time and touches no other pool.
 *
 * @internal
 */
trait ItemPool
{
    private KeyValueInterface $items;
    private string $root;
    private MarshallerInterface $marshaller;

    /** Does nothing, because the daemon removes expired items. */
    public function prune(): bool
    {
        return true;
    }

    /** @return string the name of the pool's bucket */
    private function connect(ClientInterface $client, string $bucket, string $namespace, ?MarshallerInterface $with): string
    {
        $name = $namespace === '' ? $bucket : "$bucket:$namespace";
        $this->items = $client->bucket($name);
        $this->root = $namespace === '' ? '' : "$namespace:";
        $this->marshaller = $with ?? new DefaultMarshaller();
        $this->setCallbackWrapper((new Computation($client, $name))->__invoke(...));
        return $name;
    }

    /**
     * Returns the existing values. This takes one round trip, unless the values together are larger
     * than a frame.
     *
     * If one of several values cannot be read back, it is a miss. If it is the only one, the method
     * throws an exception, so that Symfony logs the reason.
     */
    protected function doFetch(array $ids): array
    {
        $values = [];
        foreach ($this->stored($ids) as $id => $stored) {
            try {
                $values[$id] = $this->marshaller->unmarshall($stored);
            } catch (\Exception $unreadable) {
                if (count($ids) === 1) {
                    throw $unreadable;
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

    /** Takes constant time if the prefix is that of the whole pool. */
    protected function doClear(string $namespace): bool
    {
        if ($namespace === $this->root) {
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
     * @return list<string> the ids that were not stored
     *
     * @throws CoatcheckException when a single value was given and refused, so that Symfony logs the
     *     reason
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
        $refused = array_filter($this->items->pipeline($calls), static fn ($result) => $result instanceof CoatcheckException);
        if (count($values) === 1 && $refused !== []) {
            throw reset($refused);
        }
        return array_map(strval(...), [...array_values($failed ?? []), ...array_keys($refused)]);
    }

    /**
     * @param array<array-key, string> $ids
     * @return array<array-key, string>
     */
    private function stored(array $ids): array
    {
        try {
            return array_filter($this->items->mget($ids), is_string(...));
        } catch (TooLargeException $tooLarge) {
            if (count($ids) < 2) {
                throw $tooLarge;
            }
            [$some, $others] = array_chunk($ids, intdiv(count($ids) + 1, 2));
            return $this->stored($some) + $this->stored($others);
        }
    }
}
