<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Cache\TagSet;

/**
 * Maps tag names to random IDs. The key of a tagged value includes the IDs of its tags, so deleting
 * an ID invalidates those values immediately. A flush then deletes them to free memory.
 *
 * An ID must outlive its values, so every write extends its TTL. A value that would outlive that
 * TTL makes the ID permanent. The permanent flag is part of the stored ID, so that the flag and the
 * TTL change atomically.
 */
final class CoatcheckTagSet extends TagSet
{
    private const DELETE_BATCH_SIZE = 1000;

    /** An ID expires 30 days after the last write that used it. */
    private const ID_TTL_MS = 30 * 86_400_000;

    /** Suffix of a stored ID that does not expire. */
    private const PERMANENT = '!';

    /** @param array<array-key, mixed> $names */
    public function __construct(private readonly CoatcheckStore $values, array $names = [])
    {
        parent::__construct($values, array_values(array_unique($names)));
    }

    /**
     * Returns the tag IDs in order, creating any that are missing.
     *
     * @return list<string>
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function ids(): array
    {
        $calls = $this->buildLookupCalls();
        $known = $calls === [] ? [] : $this->parseIds($this->values->client()->callAll($calls)[0]);
        $ids = array_combine($this->names, $known);
        $missing = array_keys($ids, null, true);
        return array_values($missing === [] ? $ids : array_replace($ids, $this->createIds($missing)));
    }

    /**
     * @param list<string|null> $stored the response to buildLookupCalls()
     * @return list<string|null> the IDs; null for a tag without one
     */
    public function parseIds(array $stored): array
    {
        return array_map(static fn (?string $id) => $id === null ? null : self::parseId($id), $stored);
    }

    /**
     * Builds the call that reads the IDs, for use in a pipeline. See parseIds().
     *
     * @return list<array{string, array<string, mixed>}> one call, or none if the set is empty
     */
    public function buildLookupCalls(): array
    {
        return $this->names === [] ? [] : [['kv.mget', [
            'bucket' => $this->values->tagsBucket(),
            'keys' => array_map($this->tagKey(...), $this->names),
        ]]];
    }

    /**
     * Builds the calls that make the IDs outlive a value. They skip IDs that have been flushed.
     *
     * @param list<string> $ids the tag IDs, in order
     * @param int|null $ttlMs the value's TTL; null for no expiry
     * @return list<array{string, array<string, mixed>}>
     */
    public function buildExtendCalls(array $ids, ?int $ttlMs): array
    {
        $calls = [];
        foreach ($this->names as $i => $name) {
            $tag = ['bucket' => $this->values->tagsBucket(), 'key' => $this->tagKey($name)];
            $calls[] = $ttlMs === null || $ttlMs > self::ID_TTL_MS
                ? ['kv.set', $tag + ['value' => $ids[$i] . self::PERMANENT, 'ifeq' => $ids[$i]]]
                : ['kv.expire_if_eq', $tag + ['value' => $ids[$i], 'ttl_ms' => self::ID_TTL_MS]];
        }
        return $calls;
    }

    public static function parseId(string $stored): string
    {
        return rtrim($stored, self::PERMANENT);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function itemKey(string $key): string
    {
        return TagIndex::itemKey($this->ids(), $key);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function tagId($name)
    {
        return $this->createIds([$name])[$name];
    }

    public function tagKey($name)
    {
        return "tag:$name";
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function reset()
    {
        $this->flush();
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function resetTag($name)
    {
        $this->flushTag($name);
        return $this->tagId($name);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function flushTag($name)
    {
        $tags = $this->values->client()->bucket($this->values->tagsBucket());
        $stored = $tags->getDel($this->tagKey($name));
        if ($stored !== null) {
            $this->deleteTaggedValues(self::parseId($stored));
        }
    }

    protected function tagIds()
    {
        return $this->ids();
    }

    /**
     * Creates missing tag IDs. If processes race, the first write wins and all of them use its ID.
     *
     * @param non-empty-list<array-key> $names
     * @return array<array-key, string>
     */
    private function createIds(array $names): array
    {
        $calls = [];
        foreach ($names as $name) {
            $tag = ['bucket' => $this->values->tagsBucket(), 'key' => $this->tagKey($name)];
            $calls[] = ['kv.setnx', $tag + ['value' => self::newId(), 'ttl_ms' => self::ID_TTL_MS]];
            $calls[] = ['kv.get', $tag];
        }
        $responses = $this->values->client()->callAll($calls);
        $ids = [];
        foreach ($names as $i => $name) {
            // If the tag was flushed between the two calls, use an ID that matches nothing.
            $ids[$name] = self::parseId($responses[2 * $i + 1] ?? self::newId());
        }
        return $ids;
    }

    private static function newId(): string
    {
        return bin2hex(random_bytes(8));
    }

    private function deleteTaggedValues(string $id): void
    {
        $client = $this->values->client();
        $index = $client->bucket(TagIndex::bucket($id));
        $cursor = 0;
        do {
            [$cursor, $itemKeys] = $index->scan('', $cursor, self::DELETE_BATCH_SIZE);
            foreach (array_chunk($itemKeys, self::DELETE_BATCH_SIZE) as $batch) {
                $client->callAll(TagIndex::buildDeleteCalls($this->values->valuesBucket(), $batch));
            }
        } while ($cursor !== 0);
    }
}
