<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\ConnectionException;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\OutcomeUnknownException;
use Coatcheck\ProtocolException;
use Coatcheck\RefusedException;

/**
 * Tracks a session's lock, fencing token and data for the duration of a request. Shared by the
 * session handlers of all packages.
 *
 * The lock token is generated before the lock is requested, so the lock can be released even if the
 * response is lost. Only the process that opened the session may write or release it.
 *
 * @internal
 */
final class ManagedSession
{
    /** The encodings of an empty $_SESSION: php, php_serialize, igbinary and msgpack. */
    private const EMPTY_SESSIONS = ['', 'a:0:{}', "\0\0\0\2\x14\0", "\x90"];

    /** The result of open(); null until it succeeds. */
    public ?SessionOpenResult $opened = null;

    /** Whether this request's changes must be discarded. */
    public bool $isReadonly = false;

    /** The data as last read or written, which is the base of a three-way merge. */
    public string $data = '';

    /** The locking mode that open() used. */
    public string $locking = SessionOptions::UNLOCKED;

    private string $token = '';
    private bool $mayBeLocked = false;
    private readonly int $pid;
    private int $fencingToken = 0;

    /** The revision of $data; 0 while the session does not exist. */
    private int $revision = 0;

    /** The temporary copy that this request reads and writes, or 0; see SessionOpenResult. */
    private int $copy = 0;

    /** Whether this request had read another session before this one, as after a regeneration. */
    private readonly bool $isSuccessor;

    /** True from reserveId() until the first write. */
    private bool $hasUnsavedId = false;

    /** @param string|null $format php, php_serialize or json; by default session.serialize_handler */
    public function __construct(
        private readonly ClientInterface $client,
        #[\SensitiveParameter] public readonly string $id,
        private readonly SessionOptions $options,
        private readonly ?string $format = null,
    ) {
        $this->pid = Process::id();
        $this->isSuccessor = RequestContext::$hasReadSession;
    }

    /**
     * Reads the session, and acquires its lock if the locking mode requires it.
     *
     * @param string|null $locking overrides the configured locking mode
     *
     * @throws CoatcheckException if the read fails, or on lock timeout with lock_failure=fail
     */
    public function open(?string $locking = null): SessionOpenResult
    {
        $this->opened = null;
        $this->locking = $locking ?? $this->options->locking;
        // A holder must not wait for itself.
        $isReadInTurn = $this->locking === SessionOptions::LOCK && !$this->mayBeLocked && RequestContext::isReadAndClose();
        $wantsLock = ($this->locking === SessionOptions::LOCK && !$isReadInTurn)
            || ($this->locking === SessionOptions::LOCK_WRITERS && !RequestContext::isReadAndClose());
        if (!$wantsLock) {
            $this->release();
            $this->token = '';
        } elseif (!$this->mayBeLocked) {
            $this->token = Token::random();
        }
        if (!$this->mayBeLocked) {
            $this->copy = 0; // only its lock holder can read a copy again
        }
        $this->mayBeLocked = $wantsLock;
        try {
            $opened = $this->client->openSession(
                $this->id,
                $this->token,
                $this->options->leaseSeconds,
                $this->options->waitSeconds,
                $this->options->lockFailure,
                $this->options->prefix,
                copy: $this->copy,
                readOnly: $isReadInTurn,
            );
        } catch (CoatcheckException $exception) {
            // If the lock may have been granted, release() must still release it.
            $this->mayBeLocked = $wantsLock && ($exception instanceof OutcomeUnknownException
                || $exception::class === CoatcheckException::class
                || ($exception instanceof ConnectionException && $exception->isOutcomeUnknown()));
            throw $exception;
        }
        $this->mayBeLocked = $opened->isLocked;
        $this->opened = $opened;
        $this->isReadonly = $this->lacksLock() && $this->options->lockFailure === 'readonly';
        $this->copy = $opened->copy;
        $this->data = $opened->data;
        $this->fencingToken = $opened->fencingToken;
        $this->revision = $opened->revision;
        return $opened;
    }

    /**
     * Like open(), for a caller that may still hold data from an earlier read. If the session has
     * ended since then, writes remain rejected.
     *
     * @throws CoatcheckException see open()
     */
    public function reopen(?string $locking): SessionOpenResult
    {
        $revision = $this->revision;
        $opened = $this->open($locking);
        if ($revision !== 0 && !$opened->isFound) {
            $this->release();
            $this->discardFencingToken();
            $this->revision = $revision;
        }
        return $opened;
    }

    /** Makes the daemon reject unlocked writes even if the session was destroyed before the read. */
    public function discardFencingToken(): void
    {
        $this->fencingToken = 0;
    }

    /**
     * Makes the stored session the base of the next write, if that write may replace it. The fencing
     * token stays the same, so a destroyed session still cannot be written.
     *
     * @param \Closure(string, string): bool $isReplaceable receives the base and the stored data
     * @return bool whether the base has changed
     *
     * @throws CoatcheckException if the request fails
     */
    public function rebase(\Closure $isReplaceable): bool
    {
        $stored = $this->client->openSession($this->id, prefix: $this->options->prefix);
        if (!$stored->isFound || $stored->revision === $this->revision || !$isReplaceable($this->data, $stored->data)) {
            return false;
        }
        $this->data = $stored->data;
        $this->revision = $stored->revision;
        return true;
    }

    /** Reports whether the session was read or written, so that a write has a base. */
    public function hasBase(): bool
    {
        return $this->opened !== null || $this->revision !== 0;
    }

    /** Reports whether open() waited for the lock but continued without it. */
    public function lacksLock(): bool
    {
        return $this->opened !== null && !$this->opened->isLocked && ($this->token !== '' || $this->opened->hasTimedOut);
    }

    /** True only if the daemon confirms that this process holds the lock. */
    public function confirmLock(): bool
    {
        $token = $this->usableToken();
        try {
            return $token !== '' && $this->client->holdsSessionLock($this->id, $token, $this->options->prefix, $this->copy);
        } catch (CoatcheckException) {
            return false;
        }
    }

    /** Reports whether this request acquired the lock and has since released it. */
    public function isReleased(): bool
    {
        return $this->opened !== null && $this->opened->isLocked && !$this->mayBeLocked;
    }

    /** Returns the reason why this request must not write $data, or null if it may. */
    public function explainWriteDenial(string $data): ?string
    {
        return match (true) {
            !$this->isOwnedByProcess() => 'the session belongs to the parent process',
            $this->opened === null => 'the preceding read failed',
            $this->isReadonly && !$this->isUnchanged($data) => 'another request holds the lock; '
                . 'changes were discarded (lock_failure=readonly)',
            default => null,
        };
    }

    /** False in a process forked from the one that opened the session. */
    public function isOwnedByProcess(): bool
    {
        return $this->pid === Process::id();
    }

    /** Reports whether $data is equivalent to the data that was last read or written. */
    public function isUnchanged(string $data): bool
    {
        return $data === $this->data || ($this->data === '' && in_array($data, self::EMPTY_SESSIONS, true));
    }

    /**
     * Writes the data and atomically releases the lock. Unchanged data only refreshes the TTL, so a
     * rejection is ignored in that case.
     *
     * @param string|null $label the label of $data; empty for none, null to keep the stored one
     * @param bool $isBookkeeping whether only the framework's own entries have changed
     *
     * @throws RefusedException if another request has changed, locked or ended the session
     * @throws CoatcheckException if the request fails
     */
    public function save(string $data, ?string $label = null, bool $isBookkeeping = false): void
    {
        try {
            $this->commit($data, $label, isBookkeeping: $isBookkeeping);
        } catch (RefusedException $rejection) {
            if (!$this->isUnchanged($data)) {
                throw $rejection;
            }
        }
    }

    /**
     * Like save(), but throws on every rejection and can retain the lock.
     *
     * @param (\Closure(string, string): bool)|null $isExpendable receives the base and $data if there is
     *     a concurrent write. A lock holder wins a conflict, so an expendable write releases the lock first
     *
     * @throws CoatcheckException if the request fails
     */
    public function commit(
        string $data,
        ?string $label = null,
        bool $release = true,
        bool $isBookkeeping = false,
        ?\Closure $isExpendable = null,
    ): void {
        $isTouch = $this->isUnchanged($data);
        $params = $this->commitParams($isTouch ? null : $data, $label, $release);
        if ($isTouch) {
            $onDemand = ['data' => $data];
            $params += $this->revision === 0 ? $onDemand : [];
        } else {
            $onDemand = [
                'base' => $this->data,
                'format' => $this->format ?? (string) ini_get('session.serialize_handler'),
                'merge_keys' => $this->options->mergeKeys,
                'label_key' => $this->options->labelKey,
            ];
            $params += ['on_conflict' => $this->conflictPolicy()];
            $params += $isBookkeeping && $this->revision !== 0 ? ['bookkeeping' => true] : [];
        }
        $this->hasUnsavedId = false; // a failed write must not be followed by an empty one
        try {
            $response = $this->client->call('session.commit', $params);
            $hasConcurrentWrite = !$response['stored'] && !$isTouch;
            if ($hasConcurrentWrite && $this->mayBeLocked && $isExpendable?->__invoke($this->data, $data)) {
                $this->release();
                $this->commit($data, $label, isBookkeeping: $isBookkeeping);
                return;
            }
            if (!$response['stored']) {
                $response = $this->client->call('session.commit', $params + $onDemand);
            }
        } catch (RefusedException $rejection) {
            $this->mayBeLocked = $this->mayBeLocked && !$release;
            throw $rejection;
        } catch (ProtocolException $exception) {
            $this->mayBeLocked = false; // the connection was closed, which releases the lock
            throw $exception;
        }
        $this->mayBeLocked = $this->mayBeLocked && !$release;
        $this->data = $data;
        $this->revision = $response['revision'];
    }

    /** Ensures that a missing session will exist even if PHP closes it without a write. */
    public function reserveId(): void
    {
        $this->hasUnsavedId = $this->revision === 0;
    }

    /**
     * Stores an empty session under a new ID that PHP closes without a write, as the files handler
     * does after session_abort().
     *
     * @throws CoatcheckException if the request fails
     */
    public function saveEmptyIfNew(): void
    {
        if ($this->hasUnsavedId && $this->isOwnedByProcess()) {
            $this->save('');
        }
    }

    /** Returns the code that the handlers' lastError() methods report for a failed write. */
    public static function errorCode(CoatcheckException $exception): string
    {
        return match (true) {
            $exception->isOutcomeUnknown() => 'unknown',
            $exception instanceof RefusedException => $exception->getReason(),
            default => 'failed',
        };
    }

    /**
     * Deletes the session. Requests that have already read it can no longer write it.
     *
     * @throws CoatcheckException if the request fails
     */
    public function destroy(): void
    {
        $this->hasUnsavedId = false;
        try {
            $this->client->destroySession($this->id, $this->usableToken(), $this->options->prefix, $this->copy);
        } catch (ProtocolException $exception) {
            $this->mayBeLocked = false; // the connection was closed, which releases the lock
            throw $exception;
        }
        $this->mayBeLocked = $this->mayBeLocked && !$this->isOwnedByProcess();
    }

    /**
     * Releases the lock if this request may hold it.
     *
     * @return CoatcheckException|null the error, if any. It is not thrown because the daemon also
     *     releases the lock on disconnect, at the end of the request and on lease expiry
     */
    public function release(): ?CoatcheckException
    {
        $token = $this->usableToken();
        if ($token === '') {
            return null;
        }
        $this->mayBeLocked = false;
        try {
            $this->client->releaseSession($this->id, $token, $this->options->prefix, $this->copy);
            return null;
        } catch (CoatcheckException $exception) {
            return $exception;
        }
    }

    /** @return array<string, mixed> */
    private function commitParams(?string $data, ?string $label, bool $release): array
    {
        // A write after the release is an unlocked one, so that later lock holders do not supersede it.
        $session = SessionParams::identify($this->id, $this->options->prefix, $this->usableToken(), $this->copy);
        $ttlMs = Duration::ttlToMs($this->options->ttlSeconds(), 'ttl');
        return SessionParams::commit($session, $this->fencingToken, $ttlMs, $data, $label, $release)
            + ['revision' => $this->revision]
            + ($this->isSuccessor ? ['successor' => true] : []);
    }

    /** A write is never merged if its lock wait timed out. */
    private function conflictPolicy(): string
    {
        return match (true) {
            $this->locking === SessionOptions::UNLOCKED => 'overwrite',
            $this->options->mergeKeys === '' || $this->lacksLock() => 'reject',
            default => 'merge',
        };
    }

    private function usableToken(): string
    {
        return $this->mayBeLocked && $this->isOwnedByProcess() ? $this->token : '';
    }
}
