<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\Transport\Protocol;
use Coatcheck\ConnectionException;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\OutcomeUnknownException;
use Coatcheck\ProtocolException;
use Coatcheck\RefusedException;
use Coatcheck\TooLargeException;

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

    /** What the daemon reports if it cannot tell the revision of $data, as for a commit in the background. */
    private const UNKNOWN_REVISION = 1;

    private ?SessionOpenResult $opened = null;
    private SessionLockState $lockState = SessionLockState::NotNeeded;
    private bool $isReadonly = false;
    private bool $wasRejected = false;
    private bool $isOutdated = false;

    /** Null after discardData(). */
    private ?string $data = '';

    /** The locking mode that open() used. */
    private string $locking = SessionOptions::UNLOCKED;

    /** Valid while the lock is held. */
    private string $token = '';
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

    /**
     * @param string|null $format php, php_serialize or json; by default session.serialize_handler
     * @param (\Closure(CoatcheckException): void)|null $reportUnpersisted replaces the exception if the
     *     daemon has a destroy, or the session's successor, only in memory, as on a full disk. A framework
     *     would not send the new ID after an exception, which would log the user out
     */
    public function __construct(
        private readonly ClientInterface $client,
        #[\SensitiveParameter] public readonly string $id,
        private readonly SessionOptions $options,
        private readonly ?string $format = null,
        private readonly ?\Closure $reportUnpersisted = null,
    ) {
        $this->pid = Process::id();
        $this->isSuccessor = RequestContext::$hasReadSession;
        class_exists(SessionWrite::class); // the final write may lack the memory or the autoloader for this
    }

    /** Returns the result of the last open(), or null if that failed. */
    public function opened(): ?SessionOpenResult
    {
        return $this->opened;
    }

    /** Returns the data as last read or written, which is the base of a three-way merge. */
    public function data(): string
    {
        return $this->data ?? '';
    }

    public function lockState(): SessionLockState
    {
        return $this->lockState;
    }

    /** Reports whether this request's changes must be discarded. */
    public function isReadonly(): bool
    {
        return $this->isReadonly;
    }

    /** Reports whether the daemon rejected the last commit, which handlers ignore if nothing had changed. */
    public function wasRejected(): bool
    {
        return $this->wasRejected;
    }

    /** Reports whether the last commit was a touch or a merge that found another request's write. */
    public function isOutdated(): bool
    {
        return $this->isOutdated;
    }

    /** Reports whether locking is off, as opposed to on or in merge mode. */
    public function isUnlocked(): bool
    {
        return $this->locking === SessionOptions::UNLOCKED;
    }

    /** Makes the session read-only until the next open(). */
    public function markReadonly(): void
    {
        $this->isReadonly = true;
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
        $isReadInTurn = $this->locking === SessionOptions::LOCK && !$this->mayBeLocked() && RequestContext::isReadAndClose();
        $wantsLock = ($this->locking === SessionOptions::LOCK && !$isReadInTurn)
            || ($this->locking === SessionOptions::LOCK_WRITERS && !RequestContext::isReadAndClose());
        if (!$wantsLock) {
            $this->release();
        } elseif (!$this->mayBeLocked()) {
            $this->token = Token::random();
        }
        if (!$this->mayBeLocked()) {
            $this->copy = 0; // only its lock holder can read a copy again
        }
        $this->lockState = $wantsLock ? SessionLockState::Held : SessionLockState::NotNeeded;
        try {
            $opened = $this->client->openSession(
                $this->id,
                $wantsLock ? $this->token : '',
                $this->options->leaseSeconds,
                $this->options->waitSeconds,
                $this->options->lockFailure,
                $this->options->prefix,
                copy: $this->copy,
                readOnly: $isReadInTurn,
            );
        } catch (CoatcheckException $exception) {
            // If the lock may have been granted, release() must still release it.
            $mayBeGranted = $exception instanceof OutcomeUnknownException
                || $exception::class === CoatcheckException::class
                || ($exception instanceof ConnectionException && $exception->isOutcomeUnknown());
            if (!$mayBeGranted) {
                $this->lockState = SessionLockState::NotNeeded;
            }
            throw $exception;
        }
        $this->lockState = match (true) {
            $opened->isLocked => SessionLockState::Held,
            $wantsLock, $opened->hasTimedOut => SessionLockState::Denied,
            default => SessionLockState::NotNeeded,
        };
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
        $fencingToken = $this->fencingToken;
        $opened = $this->open($locking);
        $mayHaveEnded = $revision !== 0 && $opened->revision !== $revision;
        try {
            if ($mayHaveEnded && $opened->isFound) {
                $mayHaveEnded = $this->wasDestroyedSince($revision, $fencingToken);
            }
        } finally {
            if ($mayHaveEnded) {
                $this->release();
                $this->discardFencingToken();
                $this->revision = $revision;
            }
        }
        return $opened;
    }

    /**
     * Reads the session without the lock, but retains the fencing token of the earlier read.
     *
     * @param string $locking SessionOptions::MERGE or UNLOCKED
     *
     * @throws CoatcheckException see open()
     */
    public function rereadUnlocked(string $locking): SessionOpenResult
    {
        $fencingToken = $this->fencingToken;
        $opened = $this->open($locking);
        $this->fencingToken = $fencingToken;
        return $opened;
    }

    /**
     * Returns what the daemon has now, without the lock and without changing this object.
     *
     * @throws CoatcheckException if the request fails
     */
    public function fetchLatest(): SessionOpenResult
    {
        return $this->client->openSession($this->id, prefix: $this->options->prefix);
    }

    /** Makes the daemon reject unlocked writes even if the session was destroyed before the read. */
    public function discardFencingToken(): void
    {
        $this->fencingToken = 0;
    }

    /** Frees the data. The next write is still conditional, but cannot be merged. */
    public function discardData(): void
    {
        $this->opened = null;
        $this->data = null;
    }

    /**
     * Stores the session without reading it. Other requests can then use it, so later writes are
     * treated as if it had been opened in the given locking mode and saved.
     *
     * @throws CoatcheckException if the request fails
     */
    public function create(string $data, ?string $label, string $locking, bool $isBookkeeping = false): void
    {
        $this->commit(new SessionWrite($data, $label, $isBookkeeping));
        $this->locking = $locking;
        if ($locking === SessionOptions::LOCK || $locking === SessionOptions::LOCK_WRITERS) {
            $this->lockState = SessionLockState::Released;
        }
    }

    /** Reports whether the session was read or written, so that a write has a base. */
    public function hasBase(): bool
    {
        return $this->opened !== null || $this->revision !== 0;
    }

    /** Reports whether open() waited for the lock but continued without it. */
    public function lacksLock(): bool
    {
        return $this->lockState === SessionLockState::Denied;
    }

    /** Like lacksLock(), but false in a trial, which has not waited. */
    public function shouldLogLockTimeout(): bool
    {
        return $this->lacksLock() && $this->options->stage !== Stage::Trial;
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
     * rejection is ignored in that case. So is one that the stage of a migration tolerates.
     *
     * @param string|null $label the label of $data; empty for none, null to keep the stored one
     * @param bool $isBookkeeping whether only the framework's timestamp has changed. A concurrent
     *     write then stays as it is
     *
     * @throws RefusedException if another request has changed, locked or ended the session
     * @throws CoatcheckException if the request fails
     */
    public function save(string $data, ?string $label = null, bool $isBookkeeping = false): void
    {
        $onConflict = $isBookkeeping ? SessionWrite::GIVE_WAY : SessionWrite::FOLLOW_LOCKING;
        $keepsData = $isBookkeeping || $this->isUnchanged($data);
        $needsOutcome = !$keepsData || $this->options->stage !== null;
        try {
            $this->commit(new SessionWrite($data, $label, $isBookkeeping, $onConflict, needsOutcome: $needsOutcome));
        } catch (RefusedException $rejection) {
            if (!$this->isUnchanged($data) && !$this->options->stage?->toleratesRejection($rejection->getReason())) {
                throw $rejection;
            }
        }
    }

    /**
     * Like save(), but throws on every rejection.
     *
     * @throws CoatcheckException if the request fails
     */
    public function commit(SessionWrite $write): void
    {
        $data = $write->data;
        $release = !$write->keepsLock;
        $mustOverwrite = $write->isRewrite && $this->isUnlocked();
        $isTouch = $this->hasBase() && $this->isUnchanged($data) && !$mustOverwrite;
        $params = $this->commitParams($isTouch ? null : $data, $write->label, $release);
        if ($write->onConflict === SessionWrite::VALIDATE_OR_RECREATE) {
            $params['recreate'] = true;
        }
        if ($isTouch) {
            $onDemand = ['data' => $data];
            $params += $this->revision === 0 ? $onDemand : [];
        } else {
            $onDemand = $write->onConflict === SessionWrite::GIVE_WAY ? ['touch' => true] : null;
            $params += ['on_conflict' => $this->conflictPolicy($write)];
            $params += $write->isBookkeeping ? ['bookkeeping' => true] : [];
        }
        if (!$write->needsOutcome && isset($params['token']) && $this->supportsRelease03()) {
            $params['background'] = true;
        }
        $this->hasUnsavedId = false; // a failed write must not be followed by an empty one
        $this->wasRejected = false;
        $this->isOutdated = false;
        try {
            $this->revision = $this->sendCommit($params, $onDemand, $isTouch ? null : $write->resolve);
        } catch (RefusedException $rejection) {
            $this->wasRejected = true;
            if ($release) {
                $this->endHold(SessionLockState::Lost);
            }
            throw $rejection;
        } catch (ProtocolException $exception) {
            $this->endHold(SessionLockState::Lost); // the connection was closed
            throw $exception;
        } catch (OutcomeUnknownException $exception) {
            $this->isSuccessor ? $this->tolerateUnpersisted($exception) : throw $exception;
        }
        if ($release) {
            $this->endHold(SessionLockState::Released);
        }
        $this->data = $data;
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
     * @return bool false if the session has ended since this request read it
     *
     * @throws CoatcheckException if the request fails
     */
    public function destroy(): bool
    {
        $this->hasUnsavedId = false;
        try {
            $wasFound = $this->client->destroySession($this->id, $this->usableToken(), $this->options->prefix, $this->copy);
        } catch (ProtocolException $exception) {
            $this->endHold(SessionLockState::Lost); // the connection was closed
            throw $exception;
        } catch (OutcomeUnknownException $exception) {
            $this->tolerateUnpersisted($exception);
            $wasFound = true;
        }
        $this->endHold(SessionLockState::Released);
        return $wasFound || $this->revision === 0;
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
        $this->lockState = SessionLockState::Released;
        try {
            $this->client->releaseSession($this->id, $token, $this->options->prefix, $this->copy);
            return null;
        } catch (CoatcheckException $exception) {
            return $exception;
        }
    }

    /**
     * @param array<string, mixed> $params
     * @param array<string, mixed>|null $onDemand the parameters that are sent only if the daemon needs
     *     more; by default, those of a merge
     * @return int the revision that the next write is based on
     */
    private function sendCommit(array $params, ?array $onDemand, ?\Closure $resolve): int
    {
        $resolution = [];
        do {
            $conflict = null;
            try {
                $response = $this->client->call('session.commit', $resolution + $params);
                if ($response['stored']) {
                    $this->isOutdated = $response['changed'] ?? false;
                    // The caller has not seen the concurrent write, so its next write must be resolved too.
                    return $resolution === [] ? $response['revision'] : $this->revision;
                }
            } catch (RefusedException $rejection) {
                $conflict = $rejection->getReason() === Reason::CONFLICT ? $rejection : throw $rejection;
            } catch (ProtocolException $exception) {
                // The daemon may have been rolled back while the request was in flight.
                $oldParams = array_diff_key($params, ['background' => true]);
                return $oldParams === $params ? throw $exception : $this->sendCommit($oldParams, $onDemand, $resolve);
            }
            $resolution = $resolve === null ? null : $this->fetchResolution($resolve);
        } while ($resolution !== null);
        if ($conflict !== null) {
            throw $conflict;
        }
        return $onDemand === null ? $this->sendMerge($params) : $this->client->call('session.commit', $params + $onDemand)['revision'];
    }

    private function supportsRelease03(): bool
    {
        try {
            return Protocol::supports($this->client->getTransport(), Protocol::SINCE_0_3);
        } catch (CoatcheckException) {
            return false; // the commit waits longer for a restart, and reports its own failure
        }
    }

    /** @param array<string, mixed> $params */
    private function sendMerge(array $params): int
    {
        $merge = [
            'base' => $this->data(),
            'format' => $this->format ?? (string) ini_get('session.serialize_handler'),
            'merge_keys' => $this->options->mergeKeys,
            'label_key' => $this->options->labelKey,
        ];
        if ($this->opened?->label !== null) {
            $merge['base_label'] = $this->opened->label;
        }
        if ($this->mergesAfterTimeout()) {
            $params['on_conflict'] = 'merge_after_timeout';
        }
        try {
            $revision = $this->client->call('session.commit', $params + $merge)['revision'];
            $this->isOutdated = true;
            return $revision;
        } catch (TooLargeException $exception) {
            if (!isset($params['token']) && !$this->mergesAfterTimeout()) {
                throw $exception;
            }
            // The base does not fit beside the data, so the lock decides alone.
            return $this->client->call('session.commit', ['on_conflict' => 'reject'] + $params)['revision'];
        }
    }

    /**
     * The fencing token stays the same, so a destroyed session still cannot be written.
     *
     * @return array<string, mixed>|null the parameters of a commit that replaces the stored revision
     */
    private function fetchResolution(\Closure $resolve): ?array
    {
        if ($this->copy !== 0) {
            return null; // only its lock holder can read a copy
        }
        $stored = $this->fetchLatest();
        $resolution = $stored->isFound ? $resolve($stored->data) : null;
        return $resolution === null ? null : $resolution + ['revision' => $stored->revision];
    }

    /** Tells a changed session from a new one with the same ID, by touching it on behalf of an earlier read. */
    private function wasDestroyedSince(int $revision, int $fencingToken): bool
    {
        $touch = ['revision' => $revision, 'fencing_token' => $fencingToken] + $this->commitParams(null, null, release: false);
        unset($touch['token']);
        try {
            $this->client->call('session.commit', $touch);
            return false;
        } catch (RefusedException $rejection) {
            return $rejection->getReason() === Reason::DESTROYED ? true : throw $rejection;
        }
    }

    private function tolerateUnpersisted(OutcomeUnknownException $exception): void
    {
        if ($this->reportUnpersisted === null || $exception->getReason() !== Reason::NOT_PERSISTED) {
            throw $exception;
        }
        ($this->reportUnpersisted)($exception);
    }

    /** A trial has not waited for the lock. */
    private function mergesAfterTimeout(): bool
    {
        return $this->lacksLock() && $this->options->stage !== Stage::Trial && $this->supportsRelease03();
    }

    private function mayBeLocked(): bool
    {
        return $this->lockState === SessionLockState::Held;
    }

    /** Records that the daemon has released the lock, if this process held it. */
    private function endHold(SessionLockState $outcome): void
    {
        if ($this->usableToken() !== '') {
            $this->lockState = $outcome;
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

    /**
     * With the base of a merge, the daemon can tell which write must give way after a lock timeout. Unlike "reject",
     * "merge" also reports a conflict without logging a lost write.
     */
    private function conflictPolicy(SessionWrite $write): string
    {
        return match (true) {
            $write->onConflict === SessionWrite::GIVE_WAY => 'merge',
            $this->isUnlocked() => $write->onConflict === SessionWrite::FOLLOW_LOCKING ? 'overwrite' : 'merge',
            $this->data === null => 'reject',
            $this->revision === self::UNKNOWN_REVISION => 'merge', // only the base can show that nobody has written since
            $this->options->mergeKeys === '' && !$this->mayBeLocked() && !$this->mergesAfterTimeout() => 'reject',
            default => 'merge',
        };
    }

    private function usableToken(): string
    {
        return $this->mayBeLocked() && $this->isOwnedByProcess() ? $this->token : '';
    }
}
