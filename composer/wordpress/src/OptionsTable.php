<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Reads and writes the CacheRow in the main site's options table, bypassing every cache.
 */
final class OptionsTable
{
    public const OPTION = 'coatcheck_cache';

    /** Starts at the first byte after the mark. SQL counts from 1. */
    private const AFTER_MARK = 'SUBSTRING(option_value, ' . (CacheRow::TOKEN_BYTES + 1) . ')';
    private const MARK = 'SUBSTRING(option_value, 1, ' . CacheRow::TOKEN_BYTES . ')';
    private const NAME = 'SUBSTRING(option_value, ' . (CacheRow::TOKEN_BYTES + 2) . ', ' . CacheRow::TOKEN_BYTES . ')';
    private const IS_ROW = "option_name = '" . self::OPTION . "'";

    /** The properties in which wpdb describes the caller's last statement, or its next one. */
    private const CALLER_STATE = [
        'check_current_query', 'col_info', 'insert_id', 'last_error', 'last_query', 'last_result', 'num_rows', 'result', 'rows_affected',
    ];

    private static bool $isQuerying = false;

    private readonly string $prefix;
    private readonly string $name;

    /** The outcome of this object's last statement. */
    private ?object $firstRow = null;
    private string $error = '';

    /** @param \wpdb $wpdb */
    private function __construct(public readonly object $wpdb)
    {
        $this->prefix = $wpdb->base_prefix;
        $this->name = "{$this->prefix}options";
    }

    /** Returns null while advanced-cache.php or db.php runs, when no query is possible yet. */
    public static function open(): ?self
    {
        return isset($GLOBALS['wpdb']->base_prefix) ? new self($GLOBALS['wpdb']) : null;
    }

    /** Tells a query filter that the query is one of this class, and changes nothing that is cached. */
    public static function isQuerying(): bool
    {
        return self::$isQuerying;
    }

    /** Checks whether WordPress uses another installation's tables now, as Plugin Check makes it do. */
    public function hasPrefixChanged(): bool
    {
        return ($GLOBALS['wpdb']->base_prefix ?? $this->prefix) !== $this->prefix;
    }

    /**
     * Reads the row and the table's identity in one query, so that both come from the same server.
     *
     * @param bool $isExact whether to query the table's creation time even if the host remembers it
     * @throws UnusableCacheException
     */
    public function read(bool $isExact = false): TableState
    {
        if (is_a($this->wpdb, 'WP_SQLite_DB')) {
            $found = $this->selectRow('(SELECT schema_version FROM pragma_schema_version) AS created');
            $file = (string) realpath(constant('FQDB'));
            $server = CacheRow::hashToken(CacheSelector::getHostName(), $file);
            return new TableState($server, CacheRow::hashToken($server, @fileinode($file), $this->name, $found->created), $found->cache_row);
        }
        $times = CreationTimes::load(CacheRow::hashToken($this->wpdb->dbhost ?? '', $this->wpdb->dbname ?? '', $this->name));
        $isExact = $isExact || $times->isEmpty();
        $columns = 'DATABASE() AS db, @@hostname AS host, @@port AS port, @@datadir AS directory, @@server_id AS id';
        if ($isExact) {
            $columns .= ', (SELECT UNIX_TIMESTAMP(CREATE_TIME) FROM information_schema.TABLES'
                . " WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = '$this->name') AS created";
        }
        $queriedAt = microtime(true);
        $found = $this->selectRow($columns);
        $server = CacheRow::hashToken($found->host, $found->port, $found->directory, $found->id);
        if ($isExact) {
            $times->save("$server/$found->db", (string) $found->created, $queriedAt);
        }
        $created = $times->find("$server/$found->db");
        return $created === null
            ? $this->read(isExact: true)
            : new TableState($server, CacheRow::hashToken($server, $found->db, $this->name, $created), $found->cache_row, !$isExact);
    }

    /**
     * Replaces the row unless another request has. The comparison ignores the mark, so that a
     * replicated statement also applies on a primary that has just changed it.
     *
     * @throws UnusableCacheException
     */
    public function swapRow(TableState $old, CacheRow $new): void
    {
        if ($old->text === null) {
            $query = "INSERT INTO `$this->name` (option_name, option_value, autoload)"
                . " VALUES ('" . self::OPTION . "', '{$new->format()}', 'no')";
        } else {
            $isUnchanged = $old->row === null
                ? "option_value = '{$this->wpdb->remove_placeholder_escape($this->wpdb->_real_escape($old->text))}'"
                : self::AFTER_MARK . " = '{$old->textAfterMark()}'";
            $query = "UPDATE `$this->name` SET option_value = '{$new->format()}' WHERE " . self::IS_ROW . " AND $isUnchanged";
        }
        if ($this->query($query) !== 1) {
            throw $this->createException('written', 'the server that was read has an outdated row');
        }
    }

    /** Like swapRow(), but leaves the mark as it is. Returns whether it has replaced the row. */
    public function swapRowAfterMark(TableState $old, CacheRow $new): bool
    {
        $value = 'CONCAT(' . self::MARK . ", '" . substr($new->format(), CacheRow::TOKEN_BYTES) . "')";
        $isUnchanged = self::AFTER_MARK . " = '{$old->textAfterMark()}'";
        return $this->query("UPDATE `$this->name` SET option_value = $value WHERE " . self::IS_ROW . " AND $isUnchanged") === 1;
    }

    /** Asks the next request to flush the site's cache, unless that is $updated. */
    public function setMark(string $mark, ?CacheIdentity $updated = null): void
    {
        $this->replaceMark(
            $mark,
            $updated?->store === null ? '' : ' AND (' . self::NAME . " <> '$updated->name' OR option_value NOT LIKE '% $updated->store@%')",
        );
    }

    /** Leaves a newer mark in place. */
    public function clearMark(string $mark): void
    {
        $this->replaceMark(CacheRow::UNMARKED, ' AND ' . self::MARK . " = '$mark'");
    }

    /** Does what closing the connection would, so that the next statement can run and commits. */
    public function resetSession(): void
    {
        foreach (['ROLLBACK', 'UNLOCK TABLES', 'SET autocommit = 1'] as $query) {
            $this->query($query);
        }
    }

    /** @throws UnusableCacheException */
    private function selectRow(string $otherColumns): object
    {
        // Without siteurl, an installation or an import is under way, and may be about to insert the row.
        $count = $this->query(
            "SELECT (SELECT option_value FROM `$this->name` WHERE " . self::IS_ROW . ") AS cache_row, $otherColumns"
            . " FROM `$this->name` WHERE option_name = 'siteurl'"
        );
        $found = $count === 1 ? $this->firstRow : null;
        return $found ?? throw $this->createException('read', 'WordPress is not installed');
    }

    private function replaceMark(string $mark, string $condition): void
    {
        $this->query("UPDATE `$this->name` SET option_value = CONCAT('$mark', " . self::AFTER_MARK . ') WHERE ' . self::IS_ROW . $condition);
    }

    /**
     * Leaves wpdb as it was, because the cache can be called between a statement and the use of its result.
     *
     * @return mixed the number of rows; false on an error
     */
    private function query(string $query): mixed
    {
        $callerState = $this->swapState(['result' => null]); // or wpdb would free it
        $wasSuppressed = $this->wpdb->suppress_errors();
        self::$isQuerying = true;
        try {
            $count = $this->wpdb->query($query);
            $this->firstRow = $this->wpdb->last_result[0] ?? null;
            $this->error = $this->wpdb->last_error ?? '';
            return $count;
        } finally {
            self::$isQuerying = false;
            $this->wpdb->suppress_errors($wasSuppressed);
            $this->swapState($callerState);
        }
    }

    /**
     * @param array<string, mixed> $state values for some of CALLER_STATE, which has protected properties
     * @return array<string, mixed> all previous values
     */
    private function swapState(array $state): array
    {
        $names = array_flip(self::CALLER_STATE);
        $swap = function () use ($names, $state): array {
            $previous = array_intersect_key(get_object_vars($this), $names);
            foreach (array_intersect_key($state, $previous) as $name => $value) {
                $this->$name = $value;
            }
            return $previous;
        };
        /** @var array<string, mixed> */
        return $swap->call($this->wpdb);
    }

    private function createException(string $action, string $defaultCause): UnusableCacheException
    {
        $cause = $this->error ?: $defaultCause;
        return UnusableCacheException::because('the option ' . self::OPTION . " in $this->name cannot be $action: $cause");
    }
}
