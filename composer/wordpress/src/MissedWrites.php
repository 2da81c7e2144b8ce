<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Records in the database, which all hosts share, that a write did not reach the daemon.
 *
 * A keyspace's marker is a row in the main options table. A missed write sets it to PENDING, which
 * changes nothing if it is repeated. The next process that reaches a daemon replaces PENDING with a
 * random token. Cached entries are valid only under the token with which their Generations record
 * was created, so a crash between these steps cannot lose the flush.
 */
final class MissedWrites
{
    public const ALL_KEYSPACES = '*';

    private const ROW_PREFIX = 'coatcheck_missed_writes:';
    private const PENDING = 'pending';

    /** Callers read these properties of wpdb after their own query, with cache calls in between. */
    private const QUERY_STATE = ['insert_id', 'last_error', 'last_query', 'last_result', 'num_rows', 'rows_affected'];

    private bool $hasLogged = false;

    /** True while a query runs. A "query" filter may use the cache in the meantime. */
    private bool $isQuerying = false;

    /** @param string $keyspace the name of a keyspace, or ALL_KEYSPACES */
    public function record(string $keyspace): void
    {
        $rows = $this->query(
            "INSERT INTO {options} (option_name, option_value, autoload) VALUES (%s, %s, 'no')"
                . ' ON DUPLICATE KEY UPDATE option_value = VALUES(option_value)',
            self::ROW_PREFIX . $keyspace,
            self::PENDING,
        );
        if ($rows === null && !$this->hasLogged) {
            $this->hasLogged = true;
            error_log('coatcheck: cannot record a missed write in the database. Once the daemon is available, '
                . 'run: wp coatcheck flush --network');
        }
    }

    /**
     * Returns a string that changes after every missed write to the keyspace.
     *
     * @return string|null null if the database fails, or if a missed write is not committed yet
     */
    public function readMarker(string $keyspace): ?string
    {
        $names = [self::ROW_PREFIX . $keyspace, self::ROW_PREFIX . self::ALL_KEYSPACES];
        $rows = $this->query('SELECT option_name, option_value FROM {options} WHERE option_name IN (%s, %s)', ...$names);
        if ($rows === null) {
            return null;
        }
        $tokens = array_column($rows, 'option_value', 'option_name');
        foreach (array_keys($tokens, self::PENDING, true) as $name) {
            if ($this->isLocked($name)) {
                return null;
            }
            // Replacing a concurrent process's token is safe: it causes one more flush.
            $tokens[$name] = bin2hex(random_bytes(8));
            if ($this->query('UPDATE {options} SET option_value = %s WHERE option_name = %s', $tokens[$name], $name) === null) {
                return null;
            }
        }
        ksort($tokens);
        return implode('-', $tokens);
    }

    public function isQuerying(): bool
    {
        return $this->isQuerying;
    }

    /** Reports whether WordPress has connected to the database. advanced-cache.php runs earlier. */
    public static function hasDatabase(): bool
    {
        return isset($GLOBALS['wpdb']->base_prefix);
    }

    /**
     * Checks whether an update of the row would wait for the transaction of a host without a daemon.
     * It returns false on a database that does not support SKIP LOCKED.
     */
    private function isLocked(string $name): bool
    {
        return $this->query('SELECT option_name FROM {options} WHERE option_name = %s FOR UPDATE SKIP LOCKED', $name) === [];
    }

    /** @return list<object>|null the selected rows; null if the query fails */
    private function query(string $sql, string ...$arguments): ?array
    {
        if ($this->isQuerying || !self::hasDatabase()) {
            return null;
        }
        $wpdb = $GLOBALS['wpdb'];
        $state = array_intersect_key(get_object_vars($wpdb), array_flip(self::QUERY_STATE));
        // The caller's result set is a protected property, and the next query would free it.
        $state += ['result' => $wpdb->result ?? null, 'col_info' => null];
        $wpdb->result = null;
        $wasSuppressed = $wpdb->suppress_errors();
        $this->isQuerying = true;
        try {
            $sql = str_replace('{options}', "`{$wpdb->base_prefix}options`", $sql);
            return $wpdb->query($wpdb->prepare($sql, ...$arguments)) === false ? null : (array) $wpdb->last_result;
        } finally {
            $this->isQuerying = false;
            $wpdb->suppress_errors($wasSuppressed);
            foreach ($state as $property => $value) {
                $wpdb->$property = $value;
            }
        }
    }
}
