<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Process;
use Coatcheck\Exception as CoatcheckException;

/**
 * Finds the cache that belongs to the database, and flushes it if its CacheRow has a mark.
 *
 * A table that the row does not list is a copy, a restored dump or a new replica. It adds itself,
 * sets the mark, and writes the name that its own server or directory last used, or a new one. So
 * only servers that replicate the row keep sharing a cache.
 *
 * The row also names one store, that is a daemon or cluster, a tenant and a prefix, since a write
 * updates no other. A page takes the cache for its own store, with a flush. A command never does, nor
 * does a store that has just lost it again. Those run uncached, so their writes set the mark.
 *
 * The records are:
 * - store, a random token for this store, followed by one for the machine on which it was made;
 * - taken, which exists while the store must not take the cache again;
 * - other-store, which exists for a while after a write in another store has flushed the cache;
 * - server:SERVER and directory:DIRECTORY, the name that each last used;
 * - holder:SERVER:NAME, the table that has that cache. Two servers can report the same identity,
 *   and a renamed table can come back. The table that finds another one here takes a new name;
 * - original, the table that has taken over the entries of 0.1.0;
 * - turn:ROW, the only table that may replace that row;
 * - flushed:NAME:SLOT, a recent mark, because a replica shows it for some time after it was cleared.
 *
 * Records cannot be evicted, so no request that can be repeated may leave a new one each time.
 */
final class CacheSelector
{
    /** Covers the replication lag between two primaries, which diverge if both replace one row. */
    private const TURN_SECONDS = 10;

    /** Every release directory and container leaves a record. Losing one costs at most a cold cache. */
    private const NAME_SECONDS = 30 * 86_400;
    private const FLUSHED_SECONDS = 3600;
    private const OTHER_STORE_SECONDS = 86_400;

    /** Limits the flushes while two stores compete, and the wait of the one that remains. */
    private const TAKEN_SECONDS = 60;

    /** A proxy or a serverless database can answer from ever new servers, and each would flush. */
    private const MAX_NEW_TABLES = 10;
    private const NEW_TABLE_SECONDS = 600;

    /** The last name of a directory that has found the cache in another store. */
    private const NO_NAME = 'ffffffffffffffff';

    private readonly Records $records;
    private readonly string $directoryKey;

    public function __construct(private readonly Settings $settings, Channel $channel)
    {
        $this->records = new Records($channel, $settings->recordsBucket);
        // Containers can agree on every name, but not on the device and inode.
        $file = @stat(WP_CONTENT_DIR) ?: ['dev' => 0, 'ino' => 0];
        $databaseHost = defined('DB_HOST') ? constant('DB_HOST') : '';
        $directory = CacheRow::hashToken(self::getHostName(), ABSPATH, WP_CONTENT_DIR, $file['dev'], $file['ino'], $databaseHost);
        $this->directoryKey = "directory:$directory";
    }

    /** Shared hosts disable the function. */
    public static function getHostName(): string
    {
        return function_exists('gethostname') ? (string) gethostname() : '';
    }

    /**
     * Returns the name that this directory last used, for code that runs before the database.
     *
     * @throws UnusableCacheException if there is none
     * @throws CoatcheckException if the daemon is unavailable
     */
    public function findLastName(): string
    {
        $name = $this->records->read($this->directoryKey)[0] ?? self::NO_NAME;
        return $name === self::NO_NAME ? throw UnusableCacheException::because('the database is not connected yet') : $name;
    }

    /**
     * Returns a message for the administrator if requests in another store have written lately.
     *
     * @throws UnusableCacheException|CoatcheckException
     */
    public function findWarning(): ?string
    {
        return $this->records->read('other-store')[0] === null
            ? null
            : 'Within the last day, a host or command that uses another daemon, tenant or prefix has written to this database. '
                . 'Each such write flushes the cache. ' . OtherStoreException::REMEDY . '.';
    }

    /**
     * Returns the database's cache, which is ready for use.
     *
     * @throws UnusableCacheException if the request must do without
     * @throws CoatcheckException if the daemon is unavailable
     */
    public function select(OptionsTable $options): CacheIdentity
    {
        $state = $options->read();
        try {
            return $this->selectFor($options, $state);
        } catch (UnusableCacheException $e) {
            $current = $options->read();
            $hasLostRace = $current->text !== $state->text || $current->table !== $state->table;
            return $hasLostRace ? $this->selectFor($options, $current) : throw $e;
        }
    }

    private function selectFor(OptionsTable $options, TableState $state): CacheIdentity
    {
        $row = $state->row;
        [$lastName, $holder, $storeRecord] = $this->records->read($this->directoryKey, "holder:$state->server:{$row?->name}", 'store');
        $store = $storeRecord === null ? null : substr($storeRecord, 0, CacheRow::TOKEN_BYTES);
        if ($lastName === null && $store !== null && $storeRecord !== $store . self::identifyMachine()) {
            if (Process::isCli()) {
                return $this->selectIn($options, $state, $store, $holder, null); // leaves the directory new, for a page
            }
            $store = $this->records->areClustered() ? $store : $this->renameClonedStore($store);
        }
        try {
            $cache = $this->selectIn($options, $state, $store, $holder, $lastName === self::NO_NAME ? null : $lastName);
        } catch (OtherStoreException $e) {
            $this->recordName(self::NO_NAME, $lastName); // or a page cache would go on using this store
            throw $e;
        }
        $this->recordName($cache->name, $lastName);
        return $cache;
    }

    /** @param string|null $store null if this store has no token yet */
    private function selectIn(OptionsTable $options, TableState $state, ?string $store, ?string $holder, ?string $lastName): CacheIdentity
    {
        $row = $state->row;
        if ($row?->store !== null && $row->store !== $store && !$this->mayTakeCache($row, $state->table)) {
            throw new OtherStoreException($this->settings->dsn);
        }
        $isOwnStore = $row?->store !== null && $row->store === $store;
        if ($isOwnStore && $row->listsTable($state->table) && $holder === $state->table && $row->mark === CacheRow::UNMARKED) {
            return new CacheIdentity($row->name, $store);
        }
        if ($state->isRemembered) {
            return $this->selectFor($options, $options->read(isExact: true));
        }
        // A command may not have the site's socket, so only a page names its store.
        $store = Process::isCli() ? $row?->store : $store ?? $this->createStore();
        $row = $this->updateRow($options, $state, $store, $holder, $lastName);
        if ($row->mark !== CacheRow::UNMARKED) {
            $this->flushOnce($row);
            // Until a page has named the site's store, that may be another one, which must see the mark too. A new name is empty in all.
            if ($row->store !== null || $row->name === self::deriveName($state)) {
                $options->clearMark($row->mark);
            }
        }
        return new CacheIdentity($row->name, $store);
    }

    private function recordName(string $name, ?string $lastName): void
    {
        if ($name !== $lastName) {
            $this->records->write($this->directoryKey, $name, self::NAME_SECONDS);
        }
    }

    /** A disk image has the daemon's records too. The new token is not random, so that concurrent pages agree. */
    private function renameClonedStore(string $store): string
    {
        $store = CacheRow::hashToken($store, self::identifyMachine());
        $this->records->write('store', $store . self::identifyMachine(), 0);
        return $store;
    }

    private function createStore(): string
    {
        return substr($this->records->claim('store', CacheRow::createToken() . self::identifyMachine()), 0, CacheRow::TOKEN_BYTES);
    }

    /** Unlike the host name, it is the same in the containers that share a daemon. A needless change costs a flush. */
    private static function identifyMachine(): string
    {
        return CacheRow::hashToken(Process::suppressWarnings(static fn () => file_get_contents('/etc/machine-id')));
    }

    /** The row of a copied or restored table has its source's store, which is no competitor. */
    private function mayTakeCache(CacheRow $row, string $table): bool
    {
        return !Process::isCli() && (!$row->listsTable($table) || $this->records->read('taken')[0] === null);
    }

    /** Makes the row list the table and name the store. */
    private function updateRow(OptionsTable $options, TableState $state, ?string $store, ?string $holder, ?string $lastName): CacheRow
    {
        $row = $state->row;
        if ($row === null || !$row->listsTable($state->table)) {
            return $this->addTable($options, $state, $store, $this->records->read("server:$state->server")[0] ?? $lastName);
        }
        if ($holder === null && $this->mayKeepName($row, $state->table)) {
            $this->recordHolder($state, $row->name);
        } elseif ($holder !== $state->table) {
            return $this->addTable($options, $state, $store, null);
        }
        if ($store === null || $store === $row->store) {
            return $row;
        }
        if ($row->store === null) { // the cache is usable as it is, even if the database is read-only
            $named = $row->withStore($store, $row->mark);
            return $this->claimTurn($state) && $options->swapRowAfterMark($state, $named) ? $named : $row;
        }
        $this->requireTurn($state);
        $row = $row->withStore($store, CacheRow::createToken());
        $options->swapRow($state, $row);
        $this->records->write('taken', '1', self::TAKEN_SECONDS);
        return $row;
    }

    /** A daemon that has lost its records may have given the original cache to another database. */
    private function mayKeepName(CacheRow $row, string $table): bool
    {
        return $row->name !== CacheRow::ORIGINAL_NAME || $row->listsTable($this->records->claim('original', $table));
    }

    /** @param string|null $name null for a new one */
    private function addTable(OptionsTable $options, TableState $state, ?string $store, ?string $name): CacheRow
    {
        if ($state->row?->countTablesAddedWithin(self::NEW_TABLE_SECONDS) >= self::MAX_NEW_TABLES) {
            throw UnusableCacheException::because(sprintf(
                '%d new database servers or options tables have answered within %d minutes. Connect to a fixed set of servers',
                self::MAX_NEW_TABLES,
                self::NEW_TABLE_SECONDS / 60,
            ));
        }
        $this->requireTurn($state);
        $isUpgrade = $state->text === null && $name === null && $this->records->claim('original', $state->table) === $state->table;
        $row = $isUpgrade
            ? new CacheRow(CacheRow::UNMARKED, CacheRow::ORIGINAL_NAME, $store)
            : new CacheRow(CacheRow::createToken(), $name ?? self::deriveName($state), $store);
        $row = $row->withTable($state->table, $state->row);
        // The holder comes first, or a request that reads the new row would find the previous one.
        $this->records->write("holder:$state->server:$row->name", $state->table, self::NAME_SECONDS);
        $options->swapRow($state, $row);
        $this->records->write("server:$state->server", $row->name, self::NAME_SECONDS);
        return $row;
    }

    /** A new name is not random, or each request that fails to write the row would leave another holder. */
    private static function deriveName(TableState $state): string
    {
        return CacheRow::hashToken($state->table, $state->textAfterMark());
    }

    private function claimTurn(TableState $state): bool
    {
        $turn = 'turn:' . CacheRow::hashToken($state->textAfterMark());
        return $this->records->claim($turn, $state->table, self::TURN_SECONDS) === $state->table;
    }

    private function requireTurn(TableState $state): void
    {
        if (!$this->claimTurn($state)) {
            throw UnusableCacheException::because(sprintf(
                'another database server is changing the option %s. Try again in %d seconds',
                OptionsTable::OPTION,
                self::TURN_SECONDS,
            ));
        }
    }

    private function recordHolder(TableState $state, string $name): void
    {
        $this->records->write("server:$state->server", $name, self::NAME_SECONDS);
        $this->records->claim("holder:$state->server:$name", $state->table, self::NAME_SECONDS);
    }

    /** Flushes in place, because running requests would keep writing under a previous name. */
    private function flushOnce(CacheRow $row): void
    {
        $slot = "flushed:$row->name:" . substr($row->mark, -2);
        if ($this->records->read($slot)[0] !== $row->mark) {
            $this->records->flushBuckets($this->settings->bucketPrefixOf($row->name));
            $this->records->write($slot, $row->mark, self::FLUSHED_SECONDS);
        }
        if ($row->isMarkedByOtherStore() && $this->records->read('other-store')[0] === null) {
            $this->records->write('other-store', '1', self::OTHER_STORE_SECONDS);
        }
    }
}
