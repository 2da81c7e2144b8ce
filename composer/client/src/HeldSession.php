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
    /** The daemon's answer to open(); null before it. */
    public ?OpenedSession $opened = null;

    /** True when the changes of this request must be dropped. */
    public bool $isReadonly = false;

    /** The data as last read or written. The daemon needs it to merge the changes of others. */
    public string $data = '';

    /** The constant of SessionOptions that open() has used. */
    public string $locking = SessionOptions::UNLOCKED;

    /** The label that this request has set; null when it has set none. */
    private ?string $label = null;
    private string $token = '';
    private bool $mayBeLocked = false;
    private readonly int $pid;

    public function __construct(
        private readonly Client $client,
        public readonly string $id,
        private readonly SessionOptions $options,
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
        $this->isReadonly = $wantsLock && !$opened->isLocked && $this->options->lockFailure === 'readonly';
        $this->data = $opened->data;
        return $this->opened = $opened;
    }

    /** True when the read did not get the lock that it asked for. */
    public function lacksLock(): bool
    {
        return $this->token !== '' && $this->opened !== null && !$this->opened->isLocked;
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

    /** Why this request must not write the session that it has opened; null when it may. */
    public function refusal(): ?string
    {
        return match (true) {
            !$this->isOurs() => 'it belongs to the process that forked this one',
            $this->opened === null => 'reading it failed before',
            $this->isReadonly => 'another request holds its lock, and the changes of this one are dropped '
                . '(lock_failure=readonly)',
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

    /**
     * Writes the data and releases the lock in the same step. With null it only restarts the
     * session's lifetime.
     *
     * @return bool false when there was no record whose lifetime could be restarted; then nothing
     *     was released
     *
     * @throws RefusedException when the session was destroyed or given to another request since the
     *     read; nothing was overwritten
     * @throws RequestFailed
     */
    public function commit(?string $data, bool $release = true): bool
    {
        try {
            $isStored = $this->client->commitSession(
                $this->id,
                $this->opened?->fence ?? 0,
                $data,
                $this->options->ttlSeconds(),
                $this->lacksLock() ? '' : $this->token,
                $release,
                $this->options->prefix,
                $this->label,
                $this->locking === SessionOptions::UNLOCKED ? null : $this->data,
            );
        } catch (RequestFailed $failure) {
            $this->forgetLockAfter($failure, RefusedException::class); // a refusal releases it
            throw $failure;
        }
        $this->mayBeLocked = $this->mayBeLocked && !($isStored && $release);
        $this->data = $data ?? $this->data;
        return $isStored;
    }

    /**
     * Deletes the session. Later writes by requests that read it before are refused.
     *
     * @throws RequestFailed
     */
    public function destroy(): void
    {
        try {
            $this->client->destroySession($this->id, $this->usableToken(), $this->options->prefix);
        } catch (RequestFailed $failure) {
            $this->forgetLockAfter($failure);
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

    private function usableToken(): string
    {
        return $this->mayBeLocked && $this->isOurs() ? $this->token : '';
    }

    /** After an invalid response the connection was closed, which releases the lock. */
    private function forgetLockAfter(RequestFailed $failure, string ...$classes): void
    {
        foreach ([ProtocolException::class, ...$classes] as $class) {
            $this->mayBeLocked = $this->mayBeLocked && !$failure instanceof $class;
        }
    }
}
