<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Guards the entries in which WordPress core lists the options that do not exist: "notoptions" in
 * the group "options", and "NETWORK:notoptions" in "site-options".
 *
 * Core overwrites such a list with the request's own copy. A request that overlaps the creation of
 * an option could therefore hide that option until the next flush.
 *
 * Here, a list starts with a random revision. Every write of an option removes its name and changes
 * the revision. A name is added only if the revision is the one that the request read before it
 * looked for the option.
 */
final class NotOptions
{
    private const KEY = 'notoptions';
    private const REVISION_BYTES = 16;

    /**
     * The lists as this request last saw them, and the options that it has looked for in vain since.
     *
     * @var array<string, array{raw: string|false|null, names: array<array-key, mixed>, missed: array<array-key, true>}>
     */
    private array $snapshots = [];

    public static function isList(Keyspace $keyspace, int|string $key): bool
    {
        return self::findList($keyspace, $key) === $key;
    }

    /** Returns the key of an option's list, if it has one. */
    public static function findList(Keyspace $keyspace, int|string $key): ?string
    {
        if ($keyspace->group === 'options') {
            return self::KEY;
        }
        $network = strstr((string) $key, ':', before_needle: true);
        return $network === false ? null : "$network:" . self::KEY;
    }

    /** Returns the name under which its list has an option. */
    public static function nameOf(Keyspace $keyspace, int|string $key): string
    {
        return $keyspace->group === 'options' ? (string) $key : explode(':', (string) $key, 2)[1] ?? '';
    }

    /** @return string|false|null the serialized list; null on a miss; false if the request failed */
    public function read(Keyspace $keyspace, string $list): string|false|null
    {
        $raw = $keyspace->read([$list])[0];
        $names = self::parse($raw);
        $previous = $this->snapshots[self::identify($keyspace, $list)] ?? null;
        $this->snapshots[self::identify($keyspace, $list)] = [
            'raw' => $names === null && $raw !== false ? $this->swap($keyspace, $list, $raw, []) : $raw,
            'names' => $names ?? [],
            'missed' => $previous !== null && $previous['raw'] === $raw ? $previous['missed'] : [],
        ];
        if ($names === null) {
            return $raw === false ? false : null;
        }
        return substr($raw, self::REVISION_BYTES);
    }

    /** Notes a cache miss, after which core looks for the option in the database. */
    public function noteMiss(Keyspace $keyspace, int|string $key): void
    {
        $list = self::findList($keyspace, $key);
        if ($list !== null && isset($this->snapshots[self::identify($keyspace, $list)])) {
            $this->snapshots[self::identify($keyspace, $list)]['missed'][self::nameOf($keyspace, $key)] = true;
        }
    }

    /** Stores the difference between the request's list and its snapshot, where that is safe. */
    public function write(Keyspace $keyspace, string $list, mixed $names): void
    {
        $id = self::identify($keyspace, $list);
        if (!isset($this->snapshots[$id]) || !is_array($names)) {
            $keyspace->call('kv.del', $list);
            return;
        }
        $this->remove($keyspace, $list, array_diff_key($this->snapshots[$id]['names'], $names));
        ['raw' => $raw, 'names' => $listed, 'missed' => $missed] = $this->snapshots[$id];
        $added = array_intersect_key($missed, $names);
        if ($added !== [] && is_string($raw)) {
            $this->snapshots[$id] = [
                'raw' => $this->swap($keyspace, $list, $raw, $listed + $added),
                'names' => $listed + $added,
                'missed' => array_diff_key($missed, $added),
            ];
        }
    }

    /** @param array<array-key, mixed> $names indexed by option name */
    public function remove(Keyspace $keyspace, string $list, array $names): void
    {
        if ($names === []) {
            return;
        }
        $raw = $keyspace->call('kv.get', $list);
        $new = null;
        if (is_string($raw)) {
            $new = $this->swap($keyspace, $list, $raw, array_diff_key(self::parse($raw) ?? [], $names));
            if ($new === null) {
                $keyspace->call('kv.del', $list);
            }
        }
        $id = self::identify($keyspace, $list);
        if (isset($this->snapshots[$id])) {
            $this->snapshots[$id] = [
                'raw' => $this->snapshots[$id]['raw'] === $raw ? $new : null,
                'names' => array_diff_key($this->snapshots[$id]['names'], $names),
                'missed' => array_diff_key($this->snapshots[$id]['missed'], $names),
            ];
        }
    }

    /**
     * Stores a list with a new revision, if the entry is still $old.
     *
     * @param array<array-key, mixed> $names
     * @return string|null the new entry; null if it was not stored
     */
    private function swap(Keyspace $keyspace, string $list, ?string $old, array $names): ?string
    {
        $new = random_bytes(self::REVISION_BYTES) . serialize($names);
        $params = ['value' => $new] + ($old === null ? ['nx' => true] : ['ifeq' => $old]);
        return $keyspace->call('kv.set', $list, $params) === true ? $new : null;
    }

    /** @return array<array-key, mixed>|null null unless $raw is a valid entry */
    private static function parse(string|false|null $raw): ?array
    {
        $names = @unserialize(substr((string) $raw, self::REVISION_BYTES), ['allowed_classes' => false]);
        return is_array($names) ? $names : null;
    }

    private static function identify(Keyspace $keyspace, string $list): string
    {
        return "$keyspace->site:$list";
    }
}
