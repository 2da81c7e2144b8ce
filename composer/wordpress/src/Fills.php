<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Recognizes the writes that copy the database, and finds a time before their data was read.
 *
 * A slow request could otherwise put back a row that another has changed and invalidated. The daemon
 * refuses a fill if another client has invalidated its key since that time. Times are Unix
 * microseconds, because the daemon's monotonic clock may be in another namespace.
 */
final class Fills
{
    /** About a megabyte. Beyond it, the older half is forgotten, as if those keys had not been missed. */
    private const MAX_MISSES = 20_000;

    /** Matches "GROUP:KEY". Core adds these without a miss, and no plugin's lock or counter can have their keys. */
    private const ROWS = '/^(?:(?:posts|terms|comment|users|sites|networks|.+_relationships):(?:post_parent:)?\d+$|user(?:logins|slugs|email):)/D';

    /**
     * Besides rows, only the sets of these groups are fills: core's options, which site details repeat,
     * and WooCommerce's orders. Any other set may be a lock, a counter or the renewal of a TTL.
     */
    private const COPY_GROUPS = OptionsKeyspace::GROUPS + [
        'site-details' => true, 'blog-details' => true,
        'orders' => true, 'order-items' => true, 'orders_data' => true, 'orders_meta' => true,
    ];

    /** Matches "GROUP:KEY" of the other copies that core makes, except those that a version key covers. */
    private const OTHER_COPIES = '/^(?:.+_meta:\d+$|(?:bookmark|blog-id-cache|blog-lookup|calendar|timeinfo):)/D';

    /** Setting one of these invalidates the entries that are derived from it: core's queries, and WooCommerce's groups. */
    private const VERSION_KEYS = '/^(last_changed|wc_.+_cache_prefix)$/Ds';

    /** No data in the local cache is older. */
    private int $startedAt;

    /** @var array<int, int> by the hash of each key, the time of its first miss since it was last written */
    private array $misses = [];

    public function __construct()
    {
        $this->startedAt = self::now();
    }

    public static function now(): int
    {
        return (int) (microtime(true) * 1e6);
    }

    public static function isRow(Keyspace $keyspace, int|string $key): bool
    {
        return preg_match(self::ROWS, "$keyspace->group:$key") === 1;
    }

    public static function isVersionKey(int|string $key): bool
    {
        return preg_match(self::VERSION_KEYS, (string) $key) === 1;
    }

    /** Checks whether core or WooCommerce can rebuild an entry from the database. */
    public static function isKnownCopy(Keyspace $keyspace, int|string $key): bool
    {
        return isset(self::COPY_GROUPS[$keyspace->group])
            || self::isRow($keyspace, $key)
            || preg_match(self::OTHER_COPIES, "$keyspace->group:$key") === 1
            || (self::isVersionKey($key) && !$keyspace->holdsTransients());
    }

    /** Follows the clearing of the local cache, with which a worker starts its next job. */
    public function restart(): void
    {
        $this->startedAt = self::now();
        $this->misses = [];
    }

    public function noteMiss(Keyspace $keyspace, int|string $key): void
    {
        if (count($this->misses) >= self::MAX_MISSES) {
            $this->misses = array_slice($this->misses, self::MAX_MISSES >> 1, preserve_keys: true);
        }
        $this->misses[$keyspace->hashKey($key)] ??= self::now();
    }

    /** Uses up the key's miss, and returns its time. */
    public function consumeMiss(Keyspace $keyspace, int|string $key): ?int
    {
        $hash = $keyspace->hashKey($key);
        $missedAt = $this->misses[$hash] ?? null;
        unset($this->misses[$hash]);
        return $missedAt;
    }

    /** Returns a time before the data of a write was read, or null if that is no fill. It must not be that of a lock. */
    public function findReadTime(Keyspace $keyspace, int|string $key, WriteMode $mode, ?int $missedAt): ?int
    {
        $group = $keyspace->group;
        $mayBeFill = match ($mode) {
            WriteMode::Add => true,
            WriteMode::Set => $missedAt !== null,
            WriteMode::Replace => false,
        };
        if (!$mayBeFill) {
            return null;
        }
        $isRow = self::isRow($keyspace, $key);
        $isCopy = $isRow || isset(self::COPY_GROUPS[$group]);
        $readAfter = match (true) {
            $mode === WriteMode::Set => $isCopy ? $missedAt : null,
            !$isRow => $missedAt,
            // Core derives relationships from a query that may have been in the local cache before the miss.
            str_ends_with($group, '_relationships') => $this->startedAt,
            default => $missedAt ?? $this->startedAt,
        };
        // A transaction reads a snapshot. A lock must not be judged by that, or no attempt would ever succeed.
        $snapshotAt = $isCopy || str_ends_with($group, '_meta') ? WriteWatcher::current()?->transactions->open()?->startedAt : null;
        return $readAfter === null || $snapshotAt === null ? $readAfter : min($readAfter, $snapshotAt);
    }
}
