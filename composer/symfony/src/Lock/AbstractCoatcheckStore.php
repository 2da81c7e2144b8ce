<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Process;
use Coatcheck\Client\Token;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\RefusedException;
use Symfony\Component\Lock\BlockingSharedLockStoreInterface;
use Symfony\Component\Lock\BlockingStoreInterface;
use Symfony\Component\Lock\Exception\LockAcquiringException;
use Symfony\Component\Lock\Exception\LockConflictedException;
use Symfony\Component\Lock\Exception\LockReleasingException;
use Symfony\Component\Lock\Exception\LockStorageException;
use Symfony\Component\Lock\Key;

/**
 * Base class of the lock stores. Stores the lock token in the Key and translates client exceptions
 * into Symfony's.
 *
 * A key inherited through fork() is treated as not held and gets a new token when it is saved. An
 * unserialized key retains its token.
 *
 * @internal
 */
abstract class AbstractCoatcheckStore implements BlockingStoreInterface, BlockingSharedLockStoreInterface
{
    /**
     * Bounds each blocking request, so that an unresponsive daemon is detected. A longer wait is
     * split into several requests, each of which rejoins the back of the queue.
     */
    private const MAX_REQUEST_WAIT_SECONDS = 60.0;

    /** @var \WeakMap<Key, int> the PID that acquired each key */
    private \WeakMap $ownerPids;

    /**
     * The keys that this store has released. They retain their tokens, which the other stores of a
     * CombinedStore still need. The value is true until the exists() with which Symfony follows
     * every delete(); that call needs no round trip.
     *
     * @var \WeakMap<Key, bool>
     */
    private \WeakMap $released;

    /**
     * @param bool $isBound whether locks are released when this process exits
     * @param float|null $maxWait the timeout for blocking acquisitions in seconds; null for none
     */
    protected function __construct(
        private readonly ClientInterface $client,
        private readonly bool $isBound,
        private readonly float $leaseSeconds,
        private readonly ?float $maxWait,
        private readonly string $bucket,
    ) {
        $this->ownerPids = new \WeakMap();
        $this->released = new \WeakMap();
    }

    /**
     * @throws LockConflictedException if another key holds the lock
     * @throws LockAcquiringException if the request fails
     */
    public function save(Key $key): void
    {
        $this->acquire($key, false, 0.0);
    }

    /**
     * @throws LockConflictedException if the wait times out
     * @throws LockAcquiringException if the request fails
     */
    public function waitAndSave(Key $key): void
    {
        $this->acquire($key, false, $this->maxWait);
    }

    /**
     * @throws LockConflictedException if the lock is not available to readers
     * @throws LockAcquiringException if the request fails
     */
    public function saveRead(Key $key): void
    {
        $this->acquire($key, true, 0.0);
    }

    /**
     * @throws LockConflictedException if the wait times out
     * @throws LockAcquiringException if the request fails
     */
    public function waitAndSaveRead(Key $key): void
    {
        $this->acquire($key, true, $this->maxWait);
    }

    /**
     * Acquires, promotes or demotes the lock, and resets its lease.
     *
     * @return float an upper bound on the elapsed part of the lease, in seconds
     */
    protected function acquire(Key $key, bool $shared, ?float $maxWait): float
    {
        $isNew = $this->getToken($key) === null;
        if ($isNew) {
            $key->setState(static::class, Token::random());
        }
        $pid = Process::id(); // a signal handler may fork during the request
        try {
            $elapsed = $this->waitForGrant($key, $shared, $maxWait);
        } catch (\Throwable $e) {
            $wasFree = $isNew || isset($this->released[$key]);
            if ($wasFree && $pid === Process::id() && self::mayFollowGrant($e)) {
                $this->rollBackAcquire($key);
            }
            if ($isNew) {
                $this->clearToken($key);
            }
            throw $e;
        }
        $this->ownerPids[$key] = $pid;
        unset($this->released[$key]);
        return $elapsed;
    }

    protected function renew(Key $key, float $leaseSeconds): void
    {
        $token = $this->getToken($key) ?? throw new LockConflictedException("Lock \"$key\" is not held.");
        try {
            $this->client->renewLock(
                LockName::of($key),
                $token,
                $leaseSeconds,
                $this->bucket,
                bound: $this->isBound,
                workerScoped: $this->isBound,
            );
        } catch (RefusedException $e) {
            throw new LockConflictedException("Lock \"$key\" is no longer held.", 0, $e);
        } catch (CoatcheckException $e) {
            throw new LockStorageException("Failed to renew lock \"$key\": {$e->getMessage()}", 0, $e);
        }
    }

    /**
     * Releases the lock. Does nothing when this key does not hold it.
     *
     * @throws LockReleasingException if the request fails
     */
    public function delete(Key $key): void
    {
        $token = $this->getToken($key);
        if ($token === null) {
            return;
        }
        try {
            $this->client->releaseLock(LockName::of($key), $token, $this->bucket);
        } catch (CoatcheckException $e) {
            $message = "Failed to release lock \"$key\": {$e->getMessage()}";
            throw new LockReleasingException($message, 0, $e);
        }
        $this->released[$key] = true;
    }

    /** @throws LockStorageException if the request fails */
    public function exists(Key $key): bool
    {
        if ($this->released[$key] ?? false) {
            $this->released[$key] = false;
            return false;
        }
        $token = $this->getToken($key);
        try {
            return $token !== null && ($this->client->lockInfo(LockName::of($key), $token, $this->bucket)['owned'] ?? false);
        } catch (CoatcheckException $e) {
            throw new LockStorageException("Failed to check lock \"$key\": {$e->getMessage()}", 0, $e);
        }
    }

    private function waitForGrant(Key $key, bool $shared, ?float $maxWait): float
    {
        $start = hrtime(true);
        while (true) {
            $remaining = ($maxWait ?? INF) - (hrtime(true) - $start) / 1e9;
            try {
                return $this->sendAcquire($key, $shared, max(0.0, min($remaining, self::MAX_REQUEST_WAIT_SECONDS)));
            } catch (BusyException $e) {
                if ($remaining <= self::MAX_REQUEST_WAIT_SECONDS) {
                    throw new LockConflictedException($e->getMessage(), 0, $e);
                }
            } catch (CoatcheckException | InvalidArgumentException $e) {
                throw new LockAcquiringException($e->getMessage(), 0, $e);
            }
        }
    }

    private function sendAcquire(Key $key, bool $shared, float $waitSeconds): float
    {
        $sentAt = hrtime(true);
        $grant = $this->client->acquireLock(
            LockName::of($key),
            $this->getToken($key),
            $this->leaseSeconds,
            $waitSeconds,
            $this->isBound,
            $shared,
            $this->bucket,
            workerScoped: $this->isBound,
        );
        // The lease cannot have started before the send time plus the time spent queued.
        return (hrtime(true) - $sentAt) / 1e9 - $grant['waited_ms'] / 1000;
    }

    /** Reports whether the lock may have been granted although waitForGrant() threw $e. */
    private static function mayFollowGrant(\Throwable $e): bool
    {
        if (!$e instanceof LockConflictedException && !$e instanceof LockAcquiringException) {
            return true; // it comes from a signal handler, which may run after the grant
        }
        $cause = $e->getPrevious();
        return $cause instanceof CoatcheckException && $cause->isOutcomeUnknown();
    }

    private function rollBackAcquire(Key $key): void
    {
        try {
            $this->client->releaseLock(LockName::of($key), $this->getToken($key), $this->bucket);
        } catch (CoatcheckException) {
            // The caller reports the original error, and the lease will expire.
        }
    }

    /** Returns the key's token, or null if the key is new or was inherited through fork(). */
    private function getToken(Key $key): ?string
    {
        if (isset($this->ownerPids[$key]) && $this->ownerPids[$key] !== Process::id()) {
            $this->clearToken($key);
        }
        return $key->hasState(static::class) ? $key->getState(static::class) : null;
    }

    private function clearToken(Key $key): void
    {
        $key->removeState(static::class);
        unset($this->ownerPids[$key]);
    }
}
