<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Maps the groups of a keyspace to their current generations.
 *
 * Every key is prefixed with its group's generation, so assigning a new generation flushes the
 * group in constant time. The unreachable entries are eventually evicted.
 *
 * Generations are random and never reused. If this record is itself evicted, every key in the
 * keyspace becomes a miss; flushed entries are never resurrected.
 */
final class Generations
{
    /** Flushing more distinct groups than this invalidates the whole keyspace. */
    private const MAX_FLUSHED_GROUPS = 500;

    /**
     * Number of handled markers to retain. Each host has its own marker, and dropping one triggers
     * another flush, so this bounds the number of hosts.
     */
    private const MAX_MARKERS = 200;

    /** Longer keys are hashed. */
    private const MAX_KEY_BYTES = 1024;

    /** The serialized record, as stored in the daemon. */
    public readonly string $raw;

    /**
     * @param string $base the generation of groups that have not been flushed individually
     * @param array<array-key, string> $flushed generations of the other groups, indexed by group
     * @param list<string> $markers MissedWrites markers that have already triggered a flush
     */
    private function __construct(
        private readonly string $base,
        private readonly array $flushed,
        private readonly array $markers,
    ) {
        $this->raw = serialize([$base, $flushed, $markers]);
    }

    /** Starts a new generation for all groups and records $marker, if any, as handled. */
    public static function create(?self $previous = null, string $marker = ''): self
    {
        $markers = array_filter([...$previous->markers ?? [], $marker]);
        return new self(self::newGeneration(), [], array_slice($markers, -self::MAX_MARKERS));
    }

    /** @return self|null null when $raw is not a valid record */
    public static function parse(string $raw): ?self
    {
        $record = @unserialize($raw, ['allowed_classes' => false]);
        return is_array($record) && array_map('gettype', $record) === ['string', 'array', 'array']
            ? new self(...$record)
            : null;
    }

    /** Checks whether the marker has already triggered a flush. An empty marker needs none. */
    public function hasHandled(string $marker): bool
    {
        return $marker === '' || in_array($marker, $this->markers, true);
    }

    /** Returns a copy in which the group has a new generation. */
    public function withGroupFlushed(string $group): self
    {
        return isset($this->flushed[$group]) || count($this->flushed) < self::MAX_FLUSHED_GROUPS
            ? new self($this->base, [$group => self::newGeneration()] + $this->flushed, $this->markers)
            : self::create($this);
    }

    /** Returns the key under which the daemon stores an entry. */
    public function buildStorageKey(CacheKey $cacheKey): string
    {
        $generation = $this->flushed[$cacheKey->group] ?? $this->base;
        // The length prefix distinguishes ("a:b", "c") from ("a", "b:c").
        $suffix = strlen($cacheKey->group) . ":$cacheKey->group:$cacheKey->key";
        if (strlen($suffix) > self::MAX_KEY_BYTES) {
            $suffix = '#' . hash('sha256', $suffix);
        }
        return "$generation:$suffix";
    }

    private static function newGeneration(): string
    {
        return bin2hex(random_bytes(8));
    }
}
