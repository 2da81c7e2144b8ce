<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * The value of the option that names a database's cache: "MARK NAME TABLE@TIME... STORE@1".
 *
 * Every token has TOKEN_BYTES hexadecimal digits, so that one SQL statement can replace the mark
 * and compare the name. The drop-in relies on the mark being first. The store looks like a table
 * to 0.2.0, which rejects any other field.
 */
final class CacheRow
{
    public const TOKEN_BYTES = 16;

    /** The mark of a cache that needs no flush. */
    public const UNMARKED = '0000000000000000';

    /** The name of the cache whose buckets follow from the settings alone, as all did in 0.1.0. */
    public const ORIGINAL_NAME = '0000000000000000';

    /** Tells the store's entry from those of the tables. */
    public const STORE_TIME = 1;

    /** Starts the mark of a request that has found the cache in another store. */
    private const OTHER_STORE_MARK = 'ffffffff';

    /** A table that has dropped off the list adds itself again. */
    private const MAX_TABLES = 64;

    /**
     * @param string $mark a random token asks for a flush
     * @param array<array-key, int> $tables the options tables that have held this row, newest first,
     *     with the Unix time at which each was added
     * @param string|null $store the only store whose cache is in use; null until a page has named one
     */
    public function __construct(
        public readonly string $mark,
        public readonly string $name,
        public readonly ?string $store,
        private readonly array $tables = [],
    ) {
    }

    /** Returns null unless the text is a valid row. */
    public static function parse(?string $text): ?self
    {
        if (preg_match('/^([0-9a-f]{16}) ([0-9a-f]{16})((?: [0-9a-f]{16}@\d{1,12})+)$/D', (string) $text, $fields) !== 1) {
            return null;
        }
        preg_match_all('/(\w+)@(\d+)/', $fields[3], $entries);
        $times = array_combine($entries[1], array_map('intval', $entries[2]));
        $store = array_search(self::STORE_TIME, $times, true);
        return new self($fields[1], $fields[2], $store === false ? null : (string) $store, array_diff($times, [self::STORE_TIME]));
    }

    public static function createToken(): string
    {
        return bin2hex(random_bytes(self::TOKEN_BYTES / 2));
    }

    public static function createOtherStoreMark(): string
    {
        return self::OTHER_STORE_MARK . substr(self::createToken(), strlen(self::OTHER_STORE_MARK));
    }

    public static function hashToken(mixed ...$parts): string
    {
        return substr(hash('sha256', implode("\0", $parts)), 0, self::TOKEN_BYTES);
    }

    public function isMarkedByOtherStore(): bool
    {
        return str_starts_with($this->mark, self::OTHER_STORE_MARK);
    }

    public function listsTable(string $table): bool
    {
        return isset($this->tables[$table]);
    }

    /** Counts in both directions, so that a clock that was far ahead has no lasting effect. */
    public function countTablesAddedWithin(int $seconds): int
    {
        return count(array_filter($this->tables, static fn (int $time): bool => abs(time() - $time) < $seconds));
    }

    /** Returns a row that lists the table in front of those of $previous. */
    public function withTable(string $table, ?self $previous): self
    {
        $tables = [$table => time()] + ($previous->tables ?? []);
        return new self($this->mark, $this->name, $this->store, array_slice($tables, 0, self::MAX_TABLES, preserve_keys: true));
    }

    public function withStore(string $store, string $mark): self
    {
        return new self($mark, $this->name, $store, $this->tables);
    }

    public function format(): string
    {
        $text = "$this->mark $this->name";
        foreach ($this->tables as $table => $time) {
            $text .= " $table@$time";
        }
        return $this->store === null ? $text : "$text $this->store@" . self::STORE_TIME;
    }
}
