<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

/**
 * Defines the storage layout of tagged values. Each tag has an index bucket with one entry per
 * value, and that entry shares the value's key and TTL:
 *
 *             bucket                  key
 *     value   laravel:PREFIX          ID1.ID2:KEY
 *     index   laravel-tag:ID1         ID1.ID2:KEY
 *             laravel-tag:ID2         ID1.ID2:KEY
 *     tag ID  laravel-tags:PREFIX     tag:NAME
 *
 * Because a key includes its tag IDs, all of its index entries can be found from the key alone.
 *
 * @internal
 */
final class TagIndex
{
    public static function bucket(string $id): string
    {
        return "laravel-tag:$id";
    }

    /** @param list<string> $ids */
    public static function itemKey(array $ids, string $key): string
    {
        return implode('.', $ids) . ":$key";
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
        $byId = [];
        foreach ($itemKeys as $itemKey) {
            foreach (self::extractIds($itemKey) as $id) {
                $byId["$id."][] = $itemKey; // the dot prevents coercion to an integer key
            }
        }
        $calls = [];
        foreach ($byId as $id => $keys) {
            $calls[] = ['kv.del', ['bucket' => self::bucket(rtrim($id, '.')), 'keys' => $keys]];
        }
        $calls[] = ['kv.del', ['bucket' => $valuesBucket, 'keys' => $itemKeys]];
        return $calls;
    }

    /**
     * Builds the calls that add a value to the index.
     *
     * @param int|null $ttlMs milliseconds; null for no expiry
     * @return list<array{string, array<string, mixed>}>
     */
    public static function buildInsertCalls(string $itemKey, ?int $ttlMs): array
    {
        $ttl = $ttlMs === null ? [] : ['ttl_ms' => $ttlMs];
        return array_map(
            static fn (string $id) => ['kv.set', ['bucket' => self::bucket($id), 'key' => $itemKey, 'value' => ''] + $ttl],
            self::extractIds($itemKey),
        );
    }
}
