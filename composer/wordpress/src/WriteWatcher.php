<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Sets the mark of the CacheRow if this request has changed the database without updating the
 * cache that the row names. A request that only reads never sets it.
 *
 * The mark is set in place of the first invalidation that follows a write, because a command can live
 * long or be killed. It is set again at the request's end, for the writes that had none.
 */
final class WriteWatcher
{
    /** The drop-in has a copy, for when the plugin is missing. */
    public const WRITE_PATTERN = '~^(\s|/\*.*?\*/)*(INSERT|UPDATE|DELETE|REPLACE|TRUNCATE|DROP|LOAD|CALL)\b~is';

    /** One for the request, because wp_cache_init() can run several times. */
    private static ?self $instance = null;

    public readonly TransactionWatcher $transactions;

    /** The cache that has received all of the request's invalidations; null if one may be missing. */
    private ?CacheIdentity $updatedCache = null;

    /** Whether a write to the database is not covered by a mark yet. */
    private bool $hasWritten = false;

    /** Whether the site's cache needs a flush, even if it is $updatedCache. */
    private bool $isMarkRequired = false;

    /** Whether anything has asked for a mark since the last one. */
    private bool $isMarkDue = false;

    /** Whether the row has stopped vouching for $updatedCache. */
    private bool $needsSelection = false;

    /** When the last statement was announced, as in Fills, and how many the database had executed by then. */
    private int $queriedAt = 0;
    private int $queryCount = -1;

    /** Whether the last selection has found the cache in another store. */
    private bool $isOutsider = false;
    private bool $hasResponded = false;

    private function __construct(private readonly OptionsTable $options)
    {
        $this->transactions = new TransactionWatcher($options->wpdb);
        add_filter('query', $this->noteQuery(...), PHP_INT_MAX);
        // The inner registration puts it after the shutdown functions of core and of plugins.
        register_shutdown_function(register_shutdown_function(...), $this->scheduleFinish(...));
    }

    /** A shutdown function that exits, as the error page does, skips the later ones. */
    public function __destruct()
    {
        $this->scheduleFinish();
    }

    public static function start(OptionsTable $options): self
    {
        return self::$instance ??= new self($options);
    }

    public static function current(): ?self
    {
        return self::$instance;
    }

    /**
     * Returns the request's cache. After a missed invalidation, it sets the mark and
     * selects again, so that a worker that resumes using the cache finds it flushed.
     *
     * @throws UnusableCacheException|\Coatcheck\Exception as CacheSelector::select()
     */
    public function selectCache(CacheSelector $selector): CacheIdentity
    {
        $previous = $this->updatedCache;
        if ($previous !== null && !$this->needsSelection) {
            return $previous;
        }
        if ($previous === null) {
            $this->markIfNeeded();
            if ($this->transactions->open() === null) { // a rollback would take the mark with it
                $this->hasWritten = $this->isMarkRequired = false;
            }
        }
        $this->updatedCache = null;
        $this->needsSelection = $this->isOutsider = false;
        try {
            $cache = $selector->select($this->options);
        } catch (OtherStoreException $e) {
            $this->isOutsider = true;
            throw $e;
        }
        if ($previous !== null && !$previous->is($cache->name, $cache->store)) { // earlier invalidations went elsewhere
            $this->markIfNeeded();
        }
        return $this->updatedCache = $cache;
    }

    /** Returns false if the cache must be selected again. */
    public function validateCache(): bool
    {
        try {
            $state = $this->options->read();
        } catch (UnusableCacheException) {
            return true; // the caller may have locked other tables, or closed the connection
        }
        $row = $state->row;
        $this->needsSelection = $row?->mark !== CacheRow::UNMARKED
            || !$row->listsTable($state->table)
            || $this->updatedCache?->is($row->name, $row->store) !== true;
        return !$this->needsSelection;
    }

    /** Checks whether a statement of ours would neither join a transaction nor come between two steps of the caller. */
    public function mayQuery(): bool
    {
        $wpdb = $this->options->wpdb;
        return $this->transactions->open() === null
            && !OptionsTable::isQuerying()
            && ($wpdb->num_queries ?? 0) !== $this->queryCount // db.php can use the cache during a statement
            && stripos($wpdb->last_query ?? '', 'SQL_CALC_FOUND_ROWS') === false;
    }

    public function noteMissedInvalidation(): void
    {
        $this->updatedCache = null;
        if ($this->isMarkDue && $this->mayQuery()) {
            $this->markIfNeeded();
        }
    }

    /** Has the site's cache flushed, at the latest after this request. */
    public function requireMark(): void
    {
        $this->isMarkRequired = $this->isMarkDue = true;
    }

    public function markIfNeeded(): void
    {
        if ($this->hasWritten || $this->isMarkRequired) {
            $this->isMarkDue = $this->transactions->open() !== null;
            $mark = $this->isOutsider ? CacheRow::createOtherStoreMark() : CacheRow::createToken();
            $this->options->setMark($mark, $this->isMarkRequired ? null : $this->updatedCache);
        }
    }

    /** @param int $time as in Fills */
    public static function hasQueriedSince(int $time): bool
    {
        return self::$instance !== null && self::$instance->queriedAt >= $time;
    }

    /** Checks whether it is too late for an error page. */
    public static function hasResponded(): bool
    {
        return self::$instance !== null && self::$instance->hasResponded;
    }

    private function noteQuery(mixed $query): mixed
    {
        if (!is_string($query) || OptionsTable::isQuerying()) {
            return $query;
        }
        $isWrite = preg_match(self::WRITE_PATTERN, $query) === 1;
        $query = $this->transactions->noteQuery($query, $isWrite);
        $this->queriedAt = Fills::now();
        $this->queryCount = $query === '' ? -1 : (int) $this->options->wpdb->num_queries;
        if ($isWrite) {
            $this->hasWritten = $this->isMarkDue = true;
        }
        if ($isWrite && $this->options->hasPrefixChanged()) { // the other installation's rows go into this cache
            $this->requireMark();
        }
        return $query;
    }

    /** Destructors can still write and commit. PHP ends output buffers after them, even after a fatal error. */
    private function scheduleFinish(): void
    {
        ob_start(function (string $output, int $phase): string {
            if (($phase & PHP_OUTPUT_HANDLER_FINAL) !== 0) {
                $this->finish();
            }
            return $output;
        });
    }

    private function finish(): void
    {
        $this->hasResponded = true;
        $isInTransaction = $this->transactions->open() !== null;
        $this->transactions->finish();
        // The request may have died in a transaction or with locked tables, which would take the mark with it.
        if ($this->isMarkRequired || ($this->hasWritten && ($isInTransaction || $this->updatedCache === null))) {
            $this->options->resetSession();
        }
        $this->markIfNeeded();
        $this->hasWritten = $this->isMarkRequired = false;
    }
}
