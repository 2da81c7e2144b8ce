<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Tracking;

use Coatcheck\Laravel\Session\Conflict\Payload;

/**
 * The paths that a session's recent saves have read, set or removed. The data alone does not show that
 * a password reset has cleared an absent "verified" flag, but a verification that began earlier must
 * not be repeated after it.
 *
 * It is stored as the only name in _flash.new, which every other Laravel store empties when it saves.
 * So it cannot outlive a writer that does not maintain it.
 *
 * @internal
 */
final class Footprint
{
    private const MARK = '~cc:';
    private const MAX_ENTRIES = 64;

    /** The length of a hash and of a stamp. A collision of hashes only prevents a merge. */
    private const FIELD_LENGTH = 4;

    /** The oldest entry, which stands for no path, so that no save stamps it again. */
    private const ROOT = 'root';

    /** The stamps of a session that has only Laravel's own keys. They are implied, so a guest stores none. */
    private const GUEST = [self::ROOT => '0000'];

    /** Nothing depends on these, or else every request reads them. */
    private const UNRECORDED = '/^(?:_flash|_previous|_token|_old_input|errors|login_.+_[0-9a-f]{40})(?:\.|$)/D';

    /** @param array<string> $stamps by the hash of a path, a random name for the last save that used it; newest first */
    private function __construct(private readonly array $stamps)
    {
    }

    /** @param array<mixed> $attributes */
    public static function find(array $attributes): self
    {
        $record = self::findRecord($attributes);
        if ($record === null) {
            return new self(Payload::hasOnlyBookkeeping($attributes) ? self::GUEST : []);
        }
        $stamps = [];
        foreach (str_split(substr($record, strlen(self::MARK)), 2 * self::FIELD_LENGTH) as $entry) {
            $stamps[substr($entry, 0, self::FIELD_LENGTH)] = substr($entry, self::FIELD_LENGTH);
        }
        return new self($stamps);
    }

    /**
     * @param array<mixed> $attributes
     * @return string|null the footprint as it is stored
     */
    public static function findRecord(array $attributes): ?string
    {
        $record = $attributes['_flash']['new'][0] ?? null;
        return \is_string($record) && \str_starts_with($record, self::MARK) ? $record : null;
    }

    /**
     * @param array<mixed> $attributes those that are stored with it
     * @return list<string> the value of _flash.new
     */
    public function encode(array $attributes): array
    {
        $isImplied = $this->stamps === self::GUEST && Payload::hasOnlyBookkeeping($attributes);
        if ($isImplied || $this->stamps === []) {
            return [];
        }
        $record = self::MARK;
        foreach (array_slice($this->stamps, 0, self::MAX_ENTRIES, preserve_keys: true) as $hash => $stamp) {
            $record .= $hash . $stamp;
        }
        return [$record];
    }

    /**
     * Adds a save. One that has read everything begins a new footprint. Pushes do not count, so they can overlap.
     *
     * @param array<mixed> $attributes those that it stores
     */
    public function add(Usage $usage, array $attributes): self
    {
        if ($this->stamps === self::GUEST && Payload::hasOnlyBookkeeping($attributes)) {
            return $this;
        }
        $stamp = self::toField(random_bytes(3));
        if ($usage->hasReadEverything()) {
            return new self([self::ROOT => $stamp]);
        }
        $added = [];
        foreach (preg_grep(self::UNRECORDED, [...$usage->reads(), ...$usage->writes()], PREG_GREP_INVERT) as $path) {
            $added[self::hashValue($path)] = $stamp;
            foreach (\str_contains($path, '.') ? KeyPath::listParents($path) : [] as $parent) {
                $added[self::hashContents($parent)] = $stamp;
            }
        }
        return new self($added + ($this->stamps ?: [self::ROOT => $stamp]));
    }

    /**
     * Reports whether a save since $base may have used one of the paths, a parent or a child.
     *
     * @param list<string> $paths
     */
    public function mayHaveUsed(array $paths, self $base): bool
    {
        if (!$this->reachesBackTo($base)) {
            return true;
        }
        // An entry that has disappeared belonged to a save that was overwritten, or had no room.
        $used = array_diff_assoc($this->stamps, $base->stamps) + array_diff_assoc($base->stamps, $this->stamps);
        foreach ($paths as $path) {
            $hashes = [self::hashContents($path), ...array_map(self::hashValue(...), [$path, ...KeyPath::listParents($path)])];
            if (array_intersect_key($used, array_flip($hashes)) !== []) {
                return true;
            }
        }
        return false;
    }

    /** Adds to $target what was stamped between $base and this footprint. */
    public function repeatOn(self $target, self $base): self
    {
        return $this->reachesBackTo($base) ? new self(array_diff_assoc($this->stamps, $base->stamps) + $target->stamps) : $this;
    }

    /** The oldest entries are dropped first, so while one of $base is left, all later ones are too. */
    private function reachesBackTo(self $base): bool
    {
        return array_intersect_assoc($this->stamps, $base->stamps) !== [];
    }

    private static function hashValue(string $path): string
    {
        return self::toField(md5($path, binary: true));
    }

    /** Stands for anything below the path. */
    private static function hashContents(string $path): string
    {
        return self::hashValue("$path.");
    }

    /** Avoids the slash, which JSON escapes. */
    private static function toField(string $bytes): string
    {
        return strtr(base64_encode(substr($bytes, 0, 3)), '/', '-');
    }
}
