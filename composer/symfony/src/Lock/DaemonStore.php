<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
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
 * The common part of the lock stores. It keeps tokens in Symfony's keys, sends the requests, and
 * converts failures to Symfony's exceptions.
 *
 * In a forked process, the keys of the parent are not held. They do not exist there and cannot be
 * deleted, and saving one uses a new token. An unserialised key belongs to the process that
 * unserialised it.
 *
 * @internal
 */
abstract class DaemonStore implements BlockingStoreInterface, BlockingSharedLockStoreInterface
{
    /**
     * The longest wait of one request. After that the request is repeated, from the end of the
     * queue, so that a hanging daemon is noticed.
     */
    private const PATIENCE_SECONDS = 60.0;

    /** @var \WeakMap<Key, int> the process in which a key was granted */
    private \WeakMap $processes;

    /**
     * @param bool $isBound true: the locks belong to this process; false: to their tokens
     * @param float|null $maxWait how many seconds a blocking acquisition waits; null for no limit
     */
    protected function __construct(
        private readonly ClientInterface $client,
        private readonly bool $isBound,
        private readonly float $leaseSeconds,
        private readonly ?float $maxWait,
        private readonly string $bucket,
    ) {
        $this->processes = new \WeakMap();
    }

    public function save(Key $key): void
    {
        $this->take($key, false, 0.0);
    }

    public function waitAndSave(Key $key): void
    {
        $this->take($key, false, $this->maxWait);
    }

    public function saveRead(Key $key): void
    {
        $this->take($key, true, 0.0);
    }

    public function waitAndSaveRead(Key $key): void
    {
        $this->take($key, true, $this->maxWait);
    }

    /**
     * Takes the lock, or converts it between shared and exclusive, and restarts its lease.
     *
     * @return float how many seconds of the lease have passed, at most
     */
    protected function take(Key $key, bool $shared, ?float $maxWait): float
    {
        $isNew = $this->token($key) === null;
        if ($isNew) {
            $key->setState(static::class, Token::random());
        }
        try {
            $spent = $this->waitFor($key, $shared, $maxWait);
        } catch (LockConflictedException | LockAcquiringException $notTaken) {
            if ($isNew) {
                $this->abandon($key, $notTaken);
            }
            throw $notTaken;
        }
        $this->processes[$key] = getmypid();
        return $spent;
    }

    /** Restarts the lease. */
    protected function renew(Key $key, float $leaseSeconds): void
    {
        $token = $this->token($key) ?? throw new LockConflictedException("the lock \"$key\" is not held");
        try {
            $this->client->renewLock(
                (string) $key,
                $token,
                $leaseSeconds,
                $this->bucket,
                bound: $this->isBound,
                workerScoped: $this->isBound,
            );
        } catch (RefusedException $refused) {
            throw new LockConflictedException("the lock \"$key\" is no longer held", 0, $refused);
        } catch (CoatcheckException $failure) {
            throw new LockStorageException("the lock \"$key\" is not renewed: {$failure->getMessage()}", 0, $failure);
        }
    }

    /**
     * Releases the lock. Does nothing when this key does not hold it.
     *
     * @throws LockReleasingException if the request fails
     */
    public function delete(Key $key): void
    {
        $token = $this->token($key);
        if ($token === null) {
            return;
        }
        try {
            $this->client->releaseLock((string) $key, $token, $this->bucket);
        } catch (CoatcheckException $failure) {
            $message = "the lock \"$key\" is not released: {$failure->getMessage()}";
            throw new LockReleasingException($message, 0, $failure);
        }
        $this->forget($key);
    }

    /** @throws LockStorageException if the request fails */
    public function exists(Key $key): bool
    {
        $token = $this->token($key);
        try {
            return $token !== null && ($this->client->lockInfo((string) $key, $token, $this->bucket)['owned'] ?? false);
        } catch (CoatcheckException $failure) {
            throw new LockStorageException("the lock \"$key\" is not known: {$failure->getMessage()}", 0, $failure);
        }
    }

    private function waitFor(Key $key, bool $shared, ?float $maxWait): float
    {
        $began = hrtime(true);
        while (true) {
            $left = ($maxWait ?? INF) - (hrtime(true) - $began) / 1e9;
            try {
                return $this->ask($key, $shared, max(0.0, min($left, self::PATIENCE_SECONDS)));
            } catch (BusyException $busy) {
                if ($left <= self::PATIENCE_SECONDS) {
                    throw new LockConflictedException($busy->getMessage(), 0, $busy);
                }
            } catch (CoatcheckException | InvalidArgumentException $failure) {
                throw new LockAcquiringException($failure->getMessage(), 0, $failure);
            }
        }
    }

    private function ask(Key $key, bool $shared, float $waitSeconds): float
    {
        $asked = hrtime(true);
        $grant = $this->client->acquireLock(
            (string) $key,
            $this->token($key),
            $this->leaseSeconds,
            $waitSeconds,
            $this->isBound,
            $shared,
            $this->bucket,
            workerScoped: $this->isBound,
        );
        // The lease began after the request was sent and its wait was over, however long the answer
        // took.
        return (hrtime(true) - $asked) / 1e9 - $grant['waited_ms'] / 1000;
    }

    /**
     * Drops a new token that was not granted. If the outcome is unknown, the lock is released
     * first.
     */
    private function abandon(Key $key, \Throwable $notTaken): void
    {
        $failure = $notTaken->getPrevious();
        if ($failure instanceof CoatcheckException && $failure->isOutcomeUnknown()) {
            try {
                $this->client->releaseLock((string) $key, $this->token($key), $this->bucket);
            } catch (CoatcheckException) {
                // The lock stays until its lease ends.
            }
        }
        $this->forget($key);
    }

    /** The token in a key; null for a new key, and for one of the process that forked this one. */
    private function token(Key $key): ?string
    {
        if (isset($this->processes[$key]) && $this->processes[$key] !== getmypid()) {
            $this->forget($key);
        }
        return $key->hasState(static::class) ? $key->getState(static::class) : null;
    }

    private function forget(Key $key): void
    {
        $key->removeState(static::class);
        unset($this->processes[$key]);
    }
}
