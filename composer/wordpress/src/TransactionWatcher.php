<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Follows the request's transactions by their statements, and deletes the entries that each leaves stale.
 *
 * WordPress shows a statement only before it runs. That is soon enough for a rollback, since others
 * never saw its rows. A plain COMMIT is executed from here, so that the cache agrees once the caller's
 * returns. Any other commit is completed before the next statement or call to the daemon, or at the
 * end of the request.
 */
final class TransactionWatcher
{
    private const STATEMENTS = '~^(?:\s|/\*.*?\*/|(?:--\s|\#)[^\n]*\n)*+(?:
        (?<begin> START\s+TRANSACTION | BEGIN(?!\s+NOT\b) | XA\s+(?:START|BEGIN) )\b
        | ROLLBACK\s+(?:WORK\s+)?TO\s+(?:SAVEPOINT\s+)? [`"]?(?<rollbackTo>[^`";]+)
        | (?<release>RELEASE\s+)? SAVEPOINT\s+ [`"]?(?<savepoint>[^`";]+)
        | (?:XA\s+)? (?: (?<commit>COMMIT) | (?<rollback>ROLLBACK) )\b (?:\s+WORK)? (?<chain>\s+AND\s+CHAIN)?
        | SET\s+(?:.*,\s*)? (?:SESSION\s+|LOCAL\s+|@@(?:SESSION\.|LOCAL\.)?)? autocommit \s*:?=\s* [\'"]?(?<autocommit>[@\w]+)
        | (?<implicitCommit> (?:CREATE|DROP)(?!\s+TEMPORARY) | ALTER | RENAME | TRUNCATE | (?:UN)?LOCK | OPTIMIZE | ANALYZE | REPAIR )\b
    )~isx';

    /** Executing it a second time does nothing. */
    private const PLAIN_COMMIT = '~^\s*COMMIT(?:\s+WORK)?[\s;]*$~iD';

    public readonly Locks $locks;

    private ?Transaction $open = null;
    private bool $isAutocommit = true;

    /** A transaction whose commit was announced when the database had executed $queryCount statements. */
    private ?Transaction $committing = null;
    private int $queryCount = 0;

    /** The connection at the last statement. wpdb replaces a lost one, and repeats the statement without an error. */
    private mixed $link = null;

    /** @param \wpdb $wpdb */
    public function __construct(private readonly object $wpdb)
    {
        $this->locks = new Locks();
    }

    public function open(): ?Transaction
    {
        return $this->open;
    }

    /** Returns the statement for wpdb to execute. An empty one makes it return false, and keep its last error. */
    public function noteQuery(string $query, bool $isWrite): string
    {
        $this->completeCommit();
        if ($this->open !== null && $this->hasStatementFailed()) {
            $this->open->rollBack(); // as a deadlock does. The entries are deleted when the caller ends it
        }
        $this->link = $this->wpdb->dbh ?? null;
        if ($isWrite) {
            $this->open?->noteRowChange();
        }
        if (preg_match(self::STATEMENTS, $query, $match, PREG_UNMATCHED_AS_NULL) !== 1) {
            return $query;
        }
        // The SQLite plugin can reject a COMMIT outside a transaction.
        if (preg_match(self::PLAIN_COMMIT, $query) === 1 && $this->open?->listStale() !== null && !is_a($this->wpdb, 'WP_SQLite_DB')) {
            return $this->executeCommit($query) ? $query : '';
        }
        $savepoint = strtolower(trim($match['savepoint'] ?? $match['rollbackTo'] ?? ''));
        $continues = isset($match['begin']) || isset($match['chain']) || !$this->isAutocommit;
        match (true) {
            isset($match['begin']), isset($match['commit']) => $this->commit($continues ? new Transaction($this->locks) : null),
            isset($match['rollback']) => $this->rollBack($continues ? new Transaction($this->locks) : null),
            isset($match['rollbackTo']) => self::invalidate($this->open?->rollBack($savepoint)),
            isset($match['release']) => $this->open?->releaseSavepoint($savepoint),
            isset($match['savepoint']) => $this->open?->noteSavepoint($savepoint),
            isset($match['autocommit']) => $this->setAutocommit(!in_array(strtoupper($match['autocommit']), ['0', 'OFF', 'FALSE'], true)),
            // Whether such a statement commits depends on the database and on its success, so allow for both.
            default => $this->commit($this->open),
        };
        return $query;
    }

    /** db.php can use the cache between the announcement of a statement and its execution. */
    public function completeCommitIfExecuted(): void
    {
        if ($this->committing !== null && $this->wpdb->num_queries !== $this->queryCount) {
            $this->completeCommit();
        }
    }

    /** Does what the end of the database connection implies. */
    public function finish(): void
    {
        $this->completeCommit();
        $this->rollBack(null);
    }

    /** Returns whether it has succeeded. */
    private function executeCommit(string $query): bool
    {
        $transaction = $this->open;
        $this->open = null; // or the statement would come back here
        $hasSucceeded = $this->wpdb->query($query) !== false;
        $this->open = null; // the deletes may set the mark, which waits while a transaction is open
        self::invalidate($this->hasStatementFailed() ? $transaction?->rollBack() : $transaction?->listStale());
        $this->open = $this->isAutocommit ? null : new Transaction($this->locks);
        return $hasSucceeded;
    }

    private function commit(?Transaction $next): void
    {
        $this->committing = $this->open;
        $this->open = $next;
        $this->queryCount = (int) $this->wpdb->num_queries;
        $stale = $this->committing?->listStale();
        if ($stale !== null) {
            Installation::cache()?->forget($stale);
        }
    }

    private function completeCommit(): void
    {
        $transaction = $this->committing;
        $this->committing = null;
        if ($transaction !== null) {
            self::invalidate($this->hasStatementFailed() ? $transaction->rollBack() : $transaction->listStale());
        }
    }

    private function rollBack(?Transaction $next): void
    {
        $transaction = $this->open;
        $this->open = $next;
        self::invalidate($transaction?->rollBack());
    }

    private function setAutocommit(bool $isOn): void
    {
        if (!$isOn) {
            $this->open ??= new Transaction($this->locks);
        } elseif (!$this->isAutocommit) {
            $this->commit(null);
        }
        $this->isAutocommit = $isOn;
    }

    private function hasStatementFailed(): bool
    {
        return (string) $this->wpdb->last_error !== '' || ($this->wpdb->dbh ?? null) !== $this->link;
    }

    private static function invalidate(?StaleEntries $stale): void
    {
        if ($stale !== null) {
            Installation::cache()?->invalidate($stale);
        }
    }
}
