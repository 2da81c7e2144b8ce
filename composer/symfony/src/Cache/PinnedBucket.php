<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\Client\KeyValueInterface;
use Coatcheck\Exception as CoatcheckException;

/**
 * The methods of KeyValueInterface that the adapters use, for a pool with a NamespacePin.
 *
 * Symfony fixes an adapter's namespace in the constructor, which must work without a daemon. So
 * each request replaces it with the pinned one, in the bucket's name and at the start of the keys.
 *
 * @internal
 */
final class PinnedBucket
{
    /**
     * @param string $ownPrefix what the adapter's keys start with
     * @param \Closure(): array{KeyValueInterface, string} $locate returns the bucket, and what its keys start with
     */
    public function __construct(private readonly string $ownPrefix, private readonly \Closure $locate)
    {
    }

    /** @throws CoatcheckException if a request fails */
    public function get(string $key): ?string
    {
        [$bucket, $prefix] = ($this->locate)();
        return $bucket->get($this->rename($key, $prefix));
    }

    /**
     * @param array<array-key, string> $keys
     * @return array<array-key, string|null>
     *
     * @throws CoatcheckException if a request fails
     */
    public function mget(array $keys): array
    {
        [$bucket, $prefix] = ($this->locate)();
        $keys = array_unique($keys); // as the response is
        return array_combine($keys, $bucket->mget($this->renameAll($keys, $prefix)));
    }

    /**
     * @param array<array-key, string> $values
     *
     * @throws CoatcheckException if a request fails
     */
    public function mset(array $values, ?float $ttlSeconds): void
    {
        [$bucket, $prefix] = ($this->locate)();
        $bucket->mset(array_combine($this->renameAll(array_keys($values), $prefix), $values), $ttlSeconds);
    }

    /**
     * @param array<array-key, string> $keys
     *
     * @throws CoatcheckException if a request fails
     */
    public function del(array $keys): void
    {
        [$bucket, $prefix] = ($this->locate)();
        $bucket->del($this->renameAll($keys, $prefix));
    }

    /**
     * @return array{int, list<string>}
     *
     * @throws CoatcheckException if a request fails
     */
    public function scan(string $start, int $cursor): array
    {
        [$bucket, $prefix] = ($this->locate)();
        [$cursor, $keys] = $bucket->scan($this->rename($start, $prefix), $cursor);
        return [$cursor, array_map(fn (string $key): string => $this->ownPrefix . substr($key, strlen($prefix)), $keys)];
    }

    /**
     * @param array{key: string, ...<string, mixed>} $params
     *
     * @throws CoatcheckException if a request fails
     */
    public function call(string $method, array $params): mixed
    {
        [$bucket, $prefix] = ($this->locate)();
        return $bucket->call($method, ['key' => $this->rename($params['key'], $prefix)] + $params);
    }

    /** @throws CoatcheckException if a request fails */
    public function flush(): void
    {
        ($this->locate)()[0]->flush();
    }

    private function rename(string $key, string $prefix): string
    {
        return $prefix . substr($key, strlen($this->ownPrefix));
    }

    /**
     * @param array<array-key, string|int> $keys
     * @return list<string>
     */
    private function renameAll(array $keys, string $prefix): array
    {
        return array_map(fn (string|int $key): string => $this->rename((string) $key, $prefix), array_values($keys));
    }
}
