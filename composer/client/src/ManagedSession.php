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

    /** Set from the moment a regeneration is requested until the new ID is known. */
    public ?Regeneration $regeneration = null;

    /** The result of open(); null until it succeeds. */
    public ?SessionOpenResult $opened = null;

    /** Whether this request's changes must be discarded. */
    public bool $isReadonly = false;

    /** Whether a concurrent request destroyed or replaced the ID before it was read. */
    public bool $isReplaced = false;

    /** The data as last read or written, which is the base of a three-way merge. */
    public string $data = '';

    /** The locking mode that open() used. */
    public string $locking = SessionOptions::UNLOCKED;

    /** The label set by this request, if any. */
    private ?string $label = null;
    private string $token = '';
    private bool $mayBeLocked = false;
    private readonly int $pid;
    private int $fencingToken = 0;

    /** The revision of $data; 0 while the session does not exist. */
    private int $revision = 0;

    /** True from a regeneration or reserveId() until the first write under the new ID. */
    private bool $hasUnsavedId = false;

    /**
     * @param string $id changed only by finishRegeneration()
     * @param string|null $format php, php_serialize or json; by default session.serialize_handler
     */
    public function __construct(
        private readonly ClientInterface $client,
        #[\SensitiveParameter] public string $id,
        private readonly SessionOptions $options,
        private readonly ?string $format = null,
    ) {
        $this->pid = (int) getmypid();
    }

    /**
     * Reads the session, and acquires its lock if the locking mode requires it.
     *
     * @param string|null $locking overrides the configured locking mode
     * @param string|null $script the holder name shown to other clients; defaults to the script
     *
     * @throws CoatcheckException if the read fails, or on lock timeout with lock_failure=fail
     */
    public function open(?string $locking = null, ?string $script = null): SessionOpenResult
    {
        $this->opened = null;
        $this->locking = $locking ?? $this->options->locking;
        $wantsLock = $this->locking === SessionOptions::LOCK
            || ($this->locking === SessionOptions::LOCK_WRITERS && !RequestContext::isReadAndClose());
        if (!$wantsLock) {
            $this->release();
            $this->token = '';
        } elseif (!$this->mayBeLocked) {
            $this->token = Token::random();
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
                $script,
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
        $this->isReplaced = $opened->isEnded || $opened->isReplaced;
        $this->data = $opened->data;
        $this->fencingToken = $opened->fencingToken;
        $this->revision = $opened->revision;
        return $opened;
    }

    /** Reports whether open() requested the lock but continued without it. */
    public function lacksLock(): bool
    {
        return $this->token !== '' && $this->opened !== null && !$this->opened->isLocked && !$this->opened->isEnded;
    }

    /** True only if the daemon confirms that this process holds the lock. */
    public function confirmLock(): bool
    {
        $token = $this->usableToken();
        try {
            return $token !== '' && $this->client->holdsSessionLock($this->id, $token, $this->options->prefix);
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
        return $this->pid === getmypid();
    }

    public function label(): string
    {
        return $this->label ?? $this->opened?->label ?? '';
    }

    /**
     * Sets the label, which is stored with the next write.
     *
     * @throws \ValueError if the label is longer than 255 bytes
     */
    public function setLabel(string $label): void
    {
        if (strlen($label) > UserSessions::MAX_LABEL_BYTES) {
            throw new \ValueError('The label must be at most ' . UserSessions::MAX_LABEL_BYTES . ' bytes long');
        }
        if ($label !== $this->label()) {
            $this->label = $label;
        }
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
     * @throws RefusedException if another request has changed, locked or ended the session
     * @throws CoatcheckException if the request fails
     */
    public function save(string $data): void
    {
        try {
            $this->commit($data, release: true);
        } catch (RefusedException $rejection) {
            if (!$this->isUnchanged($data) || $this->label !== null) {
                throw $rejection;
            }
        }
    }

    /**
     * Like save(), but throws on every rejection and can retain the lock.
     *
     * @throws CoatcheckException if the request fails
     */
    public function commit(string $data, bool $release): void
    {
        if ($this->isUnchanged($data) && $this->label === null) {
            $onDemand = ['data' => $data];
            $params = SessionParams::commit($this->fencedParams(), data: null, label: null, release: $release)
                + ($this->revision === 0 ? $onDemand : []);
        } else {
            $format = $this->format ?? (string) ini_get('session.serialize_handler');
            $onDemand = ['base' => $this->data, 'format' => $format, 'merge_keys' => $this->options->mergeKeys];
            // The label belongs to the data: overwriting a concurrent write restores both.
            $params = SessionParams::commit($this->fencedParams(), $data, $this->label(), $release)
                + ['on_conflict' => $this->conflictPolicy()];
        }
        $this->hasUnsavedId = false; // retain the regenerated data if this write fails
        try {
            $response = $this->client->call('session.commit', $params);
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

    /**
     * Checks that this request may still write the session, and keeps its lock for
     * finishRegeneration().
     *
     * @param string|null $data what to leave under the old ID; by default what was read
     *
     * @throws CoatcheckException if the regeneration fails. The old session is left intact, unless
     *     the mode is Regeneration::Discard, which destroys it regardless
     */
    public function beginRegeneration(Regeneration $regeneration, ?string $data = null): void
    {
        if ($this->opened?->isEnded) {
            return; // nothing was read, so the new ID is simply a new session
        }
        $this->regeneration = $regeneration;
        try {
            $this->assertRegenerable();
            if ($data !== null || $this->revision !== 0) {
                $this->commit($data ?? $this->data, release: false);
            }
        } catch (CoatcheckException $exception) {
            $this->failRegeneration($exception);
        }
    }

    /**
     * Atomically transfers the session, its label and its lock to a new ID.
     *
     * @throws CoatcheckException if the regeneration fails. The old session is left intact, unless
     *     the mode is Regeneration::Discard, which destroys it regardless
     */
    public function finishRegeneration(#[\SensitiveParameter] string $newId): void
    {
        if ($this->isReleased()) {
            $this->token = ''; // others may have locked it since; the revision detects their writes
        }
        try {
            $this->assertRegenerable();
            $response = $this->client->call('session.regenerate', $this->fencedParams() + [
                'new_id' => $newId,
                'lease_ms' => Duration::ttlToMs($this->options->leaseSeconds, 'lock_lease'),
                'keep_old' => $this->regeneration === Regeneration::Copy,
                'empty' => $this->regeneration === Regeneration::Discard,
            ]);
        } catch (CoatcheckException $exception) {
            $this->failRegeneration($exception);
        }
        if ($this->regeneration === Regeneration::Discard) {
            $this->data = '';
        }
        $this->id = $newId;
        RequestContext::$createdSessionId = $newId;
        $this->isReplaced = false;
        $this->fencingToken = $response['fencing_token'];
        $this->revision = $response['revision'];
        $this->mayBeLocked = $this->opened->isLocked && $this->token !== '';
        $this->regeneration = null;
        $this->hasUnsavedId = true;
    }

    /** True between the write or destroy of session_regenerate_id() and its read. */
    public function isRegenerating(): bool
    {
        return $this->regeneration !== null && RequestContext::isRegeneratingId();
    }

    /** Ensures that a missing session will exist even if PHP closes it without a write. */
    public function reserveId(): void
    {
        $this->hasUnsavedId = $this->revision === 0 && !$this->opened->isEnded;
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
        $this->regeneration = null;
        try {
            $this->client->destroySession($this->id, $this->usableToken(), $this->options->prefix);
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
            $this->client->releaseSession($this->id, $token, $this->options->prefix);
            return null;
        } catch (CoatcheckException $exception) {
            return $exception;
        }
    }

    /** @return array<string, mixed> */
    private function fencedParams(): array
    {
        $token = $this->opened?->isLocked ? $this->token : '';
        $ttlMs = Duration::ttlToMs($this->options->ttlSeconds(), 'ttl');
        return SessionParams::fencedWrite($this->id, $this->options->prefix, $token, $this->fencingToken, $ttlMs)
            + ['revision' => $this->revision];
    }

    /** A write is never merged if it changes the label, or if its lock wait timed out. */
    private function conflictPolicy(): string
    {
        return match (true) {
            $this->locking === SessionOptions::UNLOCKED => 'overwrite',
            $this->options->mergeKeys === '' || $this->lacksLock() || $this->label !== null => 'reject',
            default => 'merge',
        };
    }

    private function assertRegenerable(): void
    {
        if ($this->isReadonly || $this->opened === null || !$this->isOwnedByProcess()) {
            throw ExceptionFactory::create(RefusedException::class, 'the session is read-only in this process', ['reason' => 'readonly']);
        }
    }

    private function failRegeneration(CoatcheckException $exception): never
    {
        if ($this->regeneration === Regeneration::Discard) {
            $this->destroy(); // a logout must take effect even if no new session can be created
        }
        $this->regeneration = null;
        throw $exception;
    }

    private function usableToken(): string
    {
        return $this->mayBeLocked && $this->isOwnedByProcess() ? $this->token : '';
    }
}
