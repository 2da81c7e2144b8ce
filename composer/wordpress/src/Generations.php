<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Maps the groups of a keyspace to their current generations.
 *
 * Every key is prefixed with its group's generation, so assigning a new generation flushes the
 * group in constant time. Keyspace then deletes the unreachable entries.
 *
 * Generations are random and never reused. If this record is lost, every key in the keyspace becomes
 * a miss, so it is not marked as evictable; flushed entries are never resurrected.
 */
final class Generations
{
    /** Flushing more distinct groups than this invalidates the whole keyspace. */
    private const MAX_FLUSHED_GROUPS = 500;

    /** Longer keys and group names are hashed. */
    private const MAX_NAME_BYTES = 512;

    /** The serialized record, as stored in the daemon. */
    public readonly string $raw;

    /**
     * @param string $base the generation of groups that have not been flushed individually
     * @param array<array-key, string> $flushed generations of the other groups, indexed by group
     * @param string $marker the MissedWrites marker under which the entries are valid
     */
    private function __construct(
        private readonly string $base,
        private readonly array $flushed,
        public readonly string $marker,
    ) {
        $this->raw = serialize([$base, $flushed, $marker]);
    }

    /** Starts a new generation for all groups. */
    public static function create(string $marker): self
    {
        return new self(self::newGeneration(), [], $marker);
    }

    /** @return self|null null when $raw is not a valid record */
    public static function parse(string $raw): ?self
    {
        $record = @unserialize($raw, ['allowed_classes' => false]);
        return is_array($record) && array_map('gettype', $record) === ['string', 'array', 'string']
            ? new self(...$record)
            : null;
    }

    /** Returns a copy in which the group has a new generation, or null if the record is full. */
    public function withGroupFlushed(string $group): ?self
    {
        $groupId = self::shorten($group);
        return isset($this->flushed[$groupId]) || count($this->flushed) < self::MAX_FLUSHED_GROUPS
            ? new self($this->base, [$groupId => self::newGeneration()] + $this->flushed, $this->marker)
            : null;
    }

    /** Returns the key under which the daemon stores an entry. */
    public function buildStorageKey(string $group, int|string $key): string
    {
        $groupId = self::shorten($group);
        $generation = $this->flushed[$groupId] ?? $this->base;
        // The length prefix distinguishes ("a:b", "c") from ("a", "b:c").
        return "$generation:" . strlen($groupId) . ":$groupId:" . self::shorten((string) $key);
    }

    /** Checks whether a key of the daemon is an entry of another generation than its group's. */
    public function isObsolete(string $storageKey): bool
    {
        $parts = explode(':', $storageKey, 3);
        if (count($parts) < 3) {
            return false;
        }
        [$generation, $length, $rest] = $parts;
        return $generation !== ($this->flushed[substr($rest, 0, (int) $length)] ?? $this->base);
    }

    /** A shortened name is longer than any name that is left as it is, so they cannot collide. */
    private static function shorten(string $name): string
    {
        return strlen($name) > self::MAX_NAME_BYTES
            ? substr($name, 0, self::MAX_NAME_BYTES) . hash('sha256', $name)
            : $name;
    }

    private static function newGeneration(): string
    {
        return bin2hex(random_bytes(8));
    }
}
