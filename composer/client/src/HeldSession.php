<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Exception\ConnectionException;
use Coatcheck\Client\Exception\InternalException;
use Coatcheck\Client\Exception\ProtocolException;
use Coatcheck\Client\Exception\RefusedException;
use Coatcheck\Client\Exception\RequestFailed;
use Coatcheck\Client\Exception\UnreachableOwnerException;

/**
 * A session that a request reads and writes: its lock, its fence, and the data as the request knows
 * it. The session handlers of all packages use it.
 *
 * The object makes the lock's token before it asks for the lock. It forgets the lock when the
 * daemon has released it: by a request, by a refusal, or because the connection was closed. Only
 * the process that opened the session writes and releases it, not a fork.
 */
final class HeldSession
{
    /** The encodings of an empty $_SESSION: php, php_serialize, igbinary and msgpack. */
    private const EMPTY_SESSIONS = ['', 'a:0:{}', "\0\0\0\2\x14\0", "\x90"];

    /** Set from the moment a regeneration is requested until the new ID is known. */
    public ?Regeneration $regeneration = null;

    /** The daemon's answer to open(); null before it. */
    public ?OpenedSession $opened = null;

    /** True when the changes of this request must be dropped. */
    public bool $isReadonly = false;

    /** True when a concurrent request had ended or replaced the ID before it was read. */
    public bool $isReplaced = false;

    /** The data as last read or written. The daemon needs it to merge the changes of others. */
    public string $data = '';

    /** The constant of SessionOptions that open() has used. */
    public string $locking = SessionOptions::UNLOCKED;

    /** The label that this request has set; null when it has set none. */
    private ?string $label = null;
    private string $token = '';
    private bool $mayBeLocked = false;
    private readonly int $pid;
    private int $fence = 0;

    /** The revision of $data; 0 while the session does not exist. */
    private int $revision = 0;

    /** True from a regeneration or reserveId() until the first write under the new ID. */
    private bool $hasUnsavedId = false;

    /**
     * @param string $id changed only by finishRegeneration()
     * @param string|null $format php, php_serialize or json; by default session.serialize_handler
     */
    public function __construct(
        private readonly Client $client,
        #[\SensitiveParameter] public string $id,
        private readonly SessionOptions $options,
        private readonly ?string $format = null,
    ) {
        $this->pid = (int) getmypid();
    }

    /**
     * Reads the session, and takes its lock if the options say so.
     *
     * @param string|null $locking a constant of SessionOptions; by default that of the options
     * @param string|null $script the name that other clients see; by default the running script
     *
     * @throws RequestFailed when the session cannot be read; also when another request holds it and
     *     lock_failure is `fail`
     */
    public function open(?string $locking = null, ?string $script = null): OpenedSession
    {
        $this->opened = null;
        $this->locking = $locking ?? $this->options->locking;
        $wantsLock = $this->locking === SessionOptions::LOCK
            || ($this->locking === SessionOptions::LOCK_WRITERS && !Script::onlyReadsItsSession());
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
        } catch (RequestFailed $failure) {
            // The lock may have been granted; then release() gives it back.
            $this->mayBeLocked = $wantsLock && ($failure instanceof UnreachableOwnerException
                || $failure instanceof InternalException
                || ($failure instanceof ConnectionException && $failure->outcomeIsUnknown()));
            throw $failure;
        }
        $this->mayBeLocked = $opened->isLocked;
        $this->opened = $opened;
        $this->isReadonly = $this->lacksLock() && $this->options->lockFailure === 'readonly';
        $this->isReplaced = $opened->isEnded || $opened->isReplaced;
        $this->data = $opened->data;
        $this->fence = $opened->fence;
        $this->revision = $opened->revision;
        return $opened;
    }

    /** True when the read did not get the lock that it asked for. */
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
        } catch (RequestFailed) {
            return false;
        }
    }

    /** True when this request had the lock and has released it. */
    public function isReleased(): bool
    {
        return $this->opened !== null && $this->opened->isLocked && !$this->mayBeLocked;
    }

    /** Why this request must not write $data to the session; null when it may. */
    public function refusal(string $data): ?string
    {
        return match (true) {
            !$this->isOurs() => 'the session belongs to the parent process',
            $this->opened === null => 'the preceding read failed',
            $this->isReadonly && !$this->isUnchanged($data) => 'another request holds the lock; changes were discarded (lock_failure=readonly)',
            default => null,
        };
    }

    /** False in a process forked from the one that opened the session. */
    public function isOurs(): bool
    {
        return $this->pid === getmypid();
    }

    public function label(): string
    {
        return $this->label ?? $this->opened?->label ?? '';
    }

    /** Sets the label. The next write sends it. */
    public function setLabel(string $label): void
    {
        if (strlen($label) > UserSessions::MAX_LABEL_BYTES) {
            throw new \ValueError('The label must be at most ' . UserSessions::MAX_LABEL_BYTES . ' bytes long');
        }
        if ($label !== $this->label()) {
            $this->label = $label;
        }
    }

    /** True when writing $data would not change the session as this request knows it. */
    public function isUnchanged(string $data): bool
    {
        return $data === $this->data || ($this->data === '' && in_array($data, self::EMPTY_SESSIONS, true));
    }

    /**
     * Writes the data and atomically releases the lock. Unchanged data only extends the session's
     * lifetime, and is never refused: the request has nothing to lose.
     *
     * @throws RefusedException if another request has changed, locked or ended the session
     * @throws RequestFailed
     */
    public function save(string $data): void
    {
        try {
            $this->commit($data, release: true);
        } catch (RefusedException $refusal) {
            if (!$this->isUnchanged($data) || $this->label !== null) {
                throw $refusal;
            }
        }
    }

    /**
     * Like save(), but every refusal is thrown and the lock can be kept.
     *
     * @throws RequestFailed
     */
    public function commit(string $data, bool $release): void
    {
        $params = $this->fencedParams();
        if ($release && isset($params['token'])) {
            $params['release'] = true;
        }
        if ($this->isUnchanged($data) && $this->label === null) {
            $onDemand = ['data' => $data];
            $params += ['touch' => true] + ($this->revision === 0 ? $onDemand : []);
        } else {
            $format = $this->format ?? (string) ini_get('session.serialize_handler');
            $onDemand = ['base' => $this->data, 'format' => $format, 'merge_keys' => $this->options->mergeKeys];
            // The label belongs to the data: overwriting a concurrent write restores both.
            $params += ['data' => $data, 'label' => $this->label(), 'on_conflict' => $this->conflictPolicy()];
        }
        $this->hasUnsavedId = false; // the copy stays if this write fails
        try {
            $response = $this->client->call('session.commit', $params);
            if (!$response['stored']) {
                $response = $this->client->call('session.commit', $params + $onDemand);
            }
        } catch (RefusedException $refusal) {
            $this->mayBeLocked = $this->mayBeLocked && !$release;
            throw $refusal;
        } catch (ProtocolException $failure) {
            $this->mayBeLocked = false; // the connection was closed, which releases the lock
            throw $failure;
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
     * @throws RequestFailed the session is unchanged, except that Discard still destroys it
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
        } catch (RequestFailed $failure) {
            $this->failRegeneration($failure);
        }
    }

    /**
     * Atomically continues the session, its label and its lock under a new ID.
     *
     * @throws RequestFailed the session is unchanged, except that Discard still destroys it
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
                'lease_ms' => Duration::lifeMs($this->options->leaseSeconds, 'lock_lease'),
                'keep_old' => $this->regeneration === Regeneration::Copy,
                'empty' => $this->regeneration === Regeneration::Discard,
            ]);
        } catch (RequestFailed $failure) {
            $this->failRegeneration($failure);
        }
        if ($this->regeneration === Regeneration::Discard) {
            $this->data = '';
        }
        $this->id = $newId;
        $this->isReplaced = false;
        $this->fence = $response['fence'];
        $this->revision = $response['revision'];
        $this->mayBeLocked = $this->opened->isLocked && $this->token !== '';
        $this->regeneration = null;
        $this->hasUnsavedId = true;
    }

    /** True between the write or destroy of session_regenerate_id() and its read. */
    public function isRegenerating(): bool
    {
        return $this->regeneration !== null && Script::isRegeneratingId();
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
     * @throws RequestFailed
     */
    public function saveEmptyIfNew(): void
    {
        if ($this->hasUnsavedId && $this->isOurs()) {
            $this->save('');
        }
    }

    /** Returns the word that the handlers' lastError() methods report for a failed write. */
    public static function errorCode(RequestFailed $failure): string
    {
        return match (true) {
            $failure->outcomeIsUnknown() => 'unknown',
            $failure instanceof RefusedException => $failure->reason(),
            default => 'failed',
        };
    }

    /**
     * Deletes the session. Later writes by requests that read it before are refused.
     *
     * @throws RequestFailed
     */
    public function destroy(): void
    {
        $this->hasUnsavedId = false;
        $this->regeneration = null;
        try {
            $this->client->destroySession($this->id, $this->usableToken(), $this->options->prefix);
        } catch (ProtocolException $failure) {
            $this->mayBeLocked = false; // the connection was closed, which releases the lock
            throw $failure;
        }
        $this->mayBeLocked = $this->mayBeLocked && !$this->isOurs();
    }

    /**
     * Releases the lock if the daemon may hold it for this request.
     *
     * @return RequestFailed|null why that failed. The page has its data, and the daemon frees the
     *     lock when the connection, the PHP request or the lease ends
     */
    public function release(): ?RequestFailed
    {
        $token = $this->usableToken();
        if ($token === '') {
            return null;
        }
        $this->mayBeLocked = false;
        try {
            $this->client->releaseSession($this->id, $token, $this->options->prefix);
            return null;
        } catch (RequestFailed $failure) {
            return $failure;
        }
    }

    /** @return array<string, mixed> */
    private function fencedParams(): array
    {
        return array_filter([
            'id' => $this->id,
            'prefix' => $this->options->prefix,
            'token' => $this->opened?->isLocked ? $this->token : '',
            'fence' => $this->fence,
            'revision' => $this->revision,
            'ttl_ms' => Duration::lifeMs($this->options->ttlSeconds(), 'ttl'),
        ], static fn (int|string $value) => $value !== '');
    }

    /** A request that timed out waiting for the lock never merges, nor does a label change. */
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
        if ($this->isReadonly || $this->opened === null || !$this->isOurs()) {
            throw RefusedException::because('the session is read-only in this process', ['reason' => 'readonly']);
        }
    }

    private function failRegeneration(RequestFailed $failure): never
    {
        if ($this->regeneration === Regeneration::Discard) {
            $this->destroy(); // a logout must take effect even if no new session can be created
        }
        $this->regeneration = null;
        throw $failure;
    }

    private function usableToken(): string
    {
        return $this->mayBeLocked && $this->isOurs() ? $this->token : '';
    }
}
