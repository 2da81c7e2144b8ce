<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Exception as CoatcheckException;

/**
 * What the daemon remembers about the databases that have one prefix. No flush or eviction removes
 * a record. Writing one waits for the disk, so a warm page only reads them.
 *
 * Every method throws a CoatcheckException if the daemon is unavailable.
 */
final class Records
{
    public function __construct(private readonly Channel $channel, private readonly string $bucket)
    {
    }

    /**
     * @return list<string|null>
     * @throws UnusableCacheException
     */
    public function read(string $key, string ...$otherKeys): array
    {
        $values = $this->channel->read($this->bucket, [$key, ...array_values($otherKeys)]);
        if (in_array(false, $values, true)) {
            throw UnusableCacheException::because("the daemon refused to read from the bucket $this->bucket");
        }
        /** @var list<string|null> */
        return $values;
    }

    /**
     * @param int $ttlSeconds 0 for a permanent record
     * @throws UnusableCacheException if the daemon refuses the write
     */
    public function write(string $key, string $value, int $ttlSeconds): void
    {
        $this->set(['key' => $key, 'value' => $value, 'ttl_ms' => $ttlSeconds * 1000]);
    }

    /**
     * Writes a record unless it exists, and returns its value.
     *
     * @param int|null $ttlSeconds null for a permanent record
     * @throws UnusableCacheException if the daemon refuses the write
     */
    public function claim(string $key, string $value, ?int $ttlSeconds = null): string
    {
        $expiry = $ttlSeconds === null ? [] : ['ttl_ms' => $ttlSeconds * 1000];
        [$isSet, $previous] = $this->set(['key' => $key, 'value' => $value, 'nx' => true, 'get' => true] + $expiry);
        return $isSet ? $value : $previous;
    }

    /** @throws UnusableCacheException if the daemon refuses the write */
    public function delete(string $key): void
    {
        $this->call('kv.del', ['bucket' => $this->bucket, 'key' => $key]);
    }

    /** @throws UnusableCacheException if the daemon refuses the flush */
    public function flushBuckets(string $bucketPrefix): void
    {
        $this->call('kv.flush', ['bucket' => $bucketPrefix, 'by_prefix' => true]);
    }

    /**
     * Checks whether a cluster holds the records, rather than one daemon.
     *
     * @throws UnusableCacheException if the daemon refuses to say
     */
    public function areClustered(): bool
    {
        return isset($this->call('server.status', [])['scope']);
    }

    /** @param array<string, mixed> $params */
    private function set(array $params): mixed
    {
        return $this->call('kv.set', $params + ['bucket' => $this->bucket, 'evictable' => false]);
    }

    /** @param array<string, mixed> $params */
    private function call(string $method, array $params): mixed
    {
        $response = $this->channel->send([[$method, $params]])[0];
        if ($response instanceof CoatcheckException) {
            throw UnusableCacheException::because("the daemon refused $method: {$response->getMessage()}");
        }
        return $response;
    }
}
