<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\KeyValueInterface;

/**
 * The buckets of one keyspace.
 *
 * @internal
 */
final class Buckets
{
    public readonly string $valuesName;
    public readonly string $tagsName;
    public readonly string $locksName;
    public readonly KeyValueInterface $values;
    public readonly KeyValueInterface $evictableValues;
    public readonly KeyValueInterface $tagIds;

    public function __construct(ClientInterface $client, string $valuesKeyspace, string $locksKeyspace, bool $evictable)
    {
        $this->valuesName = self::name($valuesKeyspace);
        $this->tagsName = self::name($valuesKeyspace, 'laravel-tags');
        $this->locksName = self::name($locksKeyspace);
        $this->values = $client->bucket($this->valuesName);
        $this->evictableValues = $this->values->withEvictableWrites($evictable);
        $this->tagIds = $client->bucket($this->tagsName)->withEvictableWrites($evictable);
    }

    public static function name(string $keyspace, string $kind = 'laravel'): string
    {
        return Arguments::toKey("$kind:$keyspace");
    }

    /** @return list<array{string, array<string, mixed>}> the calls that flush a keyspace, and those of the tenants below it */
    public static function buildFlushCalls(string $keyspace): array
    {
        $flush = static fn (string $bucket) => [['kv.flush', ['bucket' => $bucket]], ['kv.flush', ['bucket' => "$bucket|", 'by_prefix' => true]]];
        return [...$flush(self::name($keyspace, 'laravel-tags')), ...$flush(self::name($keyspace))];
    }
}
