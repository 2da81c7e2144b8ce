<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

/**
 * Defines the storage layout of tagged values. Each tag has an index bucket with one entry per
 * value, and that entry shares the value's key and TTL:
 *
 *             bucket                  key
 *     value   laravel:PREFIX          ID1.ID2:KEY
 *     index   laravel-tag:HASH1       ID1.ID2:KEY
 *             laravel-tag:HASH2       ID1.ID2:KEY
 *     tag ID  laravel-tags:PREFIX     tag:NAME:key
 *
 * An ID begins with the hash of its tag, so all index entries of a value can be found from its key
 * alone, and a flush also finds what earlier IDs of the tag left behind. The index only serves to
 * free memory: losing an entry never makes a stale value readable.
 *
 * @internal
 */
final class TagIndex
{
    private const HASH_LENGTH = 12;

    /** @param string $tag identifies the tag among those of all stores */
    public static function generateId(string $tag): string
    {
        return substr(hash('sha256', $tag), 0, self::HASH_LENGTH) . bin2hex(random_bytes(8));
    }

    public static function bucket(string $id): string
    {
        return 'laravel-tag:' . substr($id, 0, self::HASH_LENGTH);
    }

    /** @param array<array-key, string> $ids */
    public static function itemKey(array $ids, string $key): string
    {
        return \implode('.', $ids) . ":$key";
    }

    /** @return list<string> */
    public static function extractIds(string $itemKey): array
    {
        $ids = strstr($itemKey, ':', true);
        return $ids === '' || $ids === false ? [] : explode('.', $ids);
    }

    /**
     * Builds the calls that delete values and their index entries. The last response is the number
     * of deleted values. Index entries are deleted first, so a concurrent write can leave an
     * orphaned entry but never an unindexed value. A cluster keeps that order only because an entry
     * has the same key as its value.
     *
     * @param non-empty-list<string> $itemKeys
     * @return list<array{string, array<string, mixed>}>
     */
    public static function buildDeleteCalls(string $valuesBucket, array $itemKeys): array
    {
        $byBucket = [];
        foreach ($itemKeys as $itemKey) {
            foreach (self::extractIds($itemKey) as $id) {
                $byBucket[self::bucket($id)][] = $itemKey;
            }
        }
        $calls = [];
        foreach ($byBucket as $bucket => $keys) {
            $calls[] = ['kv.del', ['bucket' => $bucket, 'keys' => $keys]];
        }
        $calls[] = ['kv.del', ['bucket' => $valuesBucket, 'keys' => $itemKeys]];
        return $calls;
    }

    /**
     * Builds the calls that add a value to the index.
     *
     * @param array<string, mixed> $options additional parameters of kv.set
     * @return list<array{string, array<string, mixed>}>
     */
    public static function buildInsertCalls(string $itemKey, array $options): array
    {
        return array_map(
            static fn (string $id) => ['kv.set', ['bucket' => self::bucket($id), 'key' => $itemKey, 'value' => ''] + $options],
            self::extractIds($itemKey),
        );
    }
}
