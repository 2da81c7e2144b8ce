<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Token;
use Coatcheck\ConnectionException;
use Coatcheck\OutcomeUnknownException;
use Coatcheck\RefusedException;
use Coatcheck\TimeoutException;
use Coatcheck\UnavailableException;
use Illuminate\Cache\Lock;
use Illuminate\Contracts\Cache\LockTimeoutException;

/**
 * A Laravel cache lock. It is detached: it survives the process until it expires, and any process
 * that knows the owner token can release it.
 *
 * - block() waits in the local daemon's FIFO queue, where a release wakes it.
 * - Like Laravel's other locks, it is not reentrant: get() fails even for the current owner.
 * - If an acquisition throws an exception with isOutcomeUnknown(), it is safe to retry or release.
 */
final class CoatcheckLock extends Lock
{
    private const RELEASE_RETRY_SECONDS = 30;
    private const RELEASE_RETRY_DELAY_MICROSECONDS = 200_000;

    /**
     * Identifies the current acquisition to the daemon. It is retained only while the outcome is
     * unknown, so that a retry after a lost response succeeds, but a second acquisition does not.
     */
    private ?string $acquisitionToken = null;

    /** The token with which this object acquired the lock without expiry, until the first release(). */
    private ?string $permanentHoldToken = null;

    /** The owner in the form that the daemon accepts. */
    private readonly string $ownerToken;

    /**
     * @param int|float $seconds the TTL; 0 for no expiry
     * @param string|null $owner the owner token; random by default
     */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly string $bucket,
        string $name,
        $seconds,
        $owner = null,
    ) {
        parent::__construct($name, $seconds, (string) ($owner ?? Token::random()));
        $this->ownerToken = Arguments::toToken($this->owner);
    }

    /**
     * Replaces the ID in a "session:<ID>" lock name, as used by Route::block(), with its handle.
     * Lock names are visible to operators, and a session ID is a credential.
     */
    public static function redactName(string $name): string
    {
        $prefix = 'session:';
        return str_starts_with($name, $prefix) ? $prefix . SessionHandle::of(substr($name, strlen($prefix))) : $name;
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function acquire()
    {
        return $this->acquireWithin(0.0);
    }

    /**
     * Waits for the lock. If a callback is given, runs it and then releases the lock.
     *
     * @param int|float $seconds the maximum time to wait
     * @param callable|null $callback
     * @return mixed the callback's result, or true without a callback
     *
     * @throws LockTimeoutException if the wait times out
     * @throws \Coatcheck\Exception if the request fails
     */
    public function block($seconds, $callback = null)
    {
        if (!$this->acquireWithin(Arguments::toWaitSeconds($seconds))) {
            throw new LockTimeoutException("Timed out after {$seconds}s waiting for lock [$this->name].");
        }
        if (!is_callable($callback)) {
            return true;
        }
        try {
            return $callback();
        } finally {
            $this->release();
        }
    }

    /**
     * If this object acquired the lock without expiry, nothing else would ever free it, so the first
     * call retries for up to 30 s during an outage. Other calls do not, or they would fill the pool.
     *
     * @return bool false when this owner no longer holds the lock, because it was released or has
     *     expired
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function release()
    {
        $retryToken = $this->permanentHoldToken;
        $this->permanentHoldToken = null;
        $deadlineNs = hrtime(true) + self::RELEASE_RETRY_SECONDS * 1_000_000_000;
        $token = $this->ownerToken;
        $mayHaveReleased = false;
        while (true) {
            try {
                return $this->client->releaseLock($this->name, $token, $this->bucket) || $mayHaveReleased;
            } catch (ConnectionException | OutcomeUnknownException | TimeoutException | UnavailableException $e) {
                if ($retryToken === null || hrtime(true) >= $deadlineNs) {
                    throw $e;
                }
                $mayHaveReleased = $mayHaveReleased || $e->isOutcomeUnknown();
            }
            // By now, another process may have acquired the lock with the same owner.
            $token = $retryToken;
            usleep(self::RELEASE_RETRY_DELAY_MICROSECONDS);
        }
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function forceRelease()
    {
        $this->client->forceReleaseLock($this->name, $this->bucket);
    }

    /**
     * Resets the lock's TTL.
     *
     * @param int|float|null $seconds defaults to the original TTL; 0 for no expiry
     * @return bool false when this owner no longer holds the lock
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function refresh($seconds = null)
    {
        try {
            $lease = Arguments::toLeaseSeconds($seconds ?? $this->seconds);
            $this->client->renewLock($this->name, $this->ownerToken, $lease, $this->bucket);
            return true;
        } catch (RefusedException) {
            return false;
        }
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function isLocked(): bool
    {
        return $this->client->lockInfo($this->name, '', $this->bucket) !== null;
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function isOwnedByCurrentProcess()
    {
        return $this->isOwnedBy($this->owner);
    }

    /**
     * @param string|null $owner null to check whether the lock is free
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function isOwnedBy($owner)
    {
        return $owner === null ? !$this->isLocked() : is_string($owner) && $this->isHeldBy($owner);
    }

    /**
     * The daemon never reveals a token, because the token authorizes releasing the lock.
     *
     * @return string|null this object's owner token if it holds the lock, an empty string if
     *     another owner does, or null if the lock is free
     *
     * @psalm-suppress ImplementedReturnTypeMismatch Laravel's own locks return null too
     */
    protected function getCurrentOwner()
    {
        $info = $this->client->lockInfo($this->name, $this->ownerToken, $this->bucket);
        return $info === null ? null : ($info['owned'] ? $this->owner : '');
    }

    private function acquireWithin(float $waitSeconds): bool
    {
        $this->acquisitionToken ??= Token::random();
        $leaseSeconds = Arguments::toLeaseSeconds($this->seconds);
        try {
            $this->client->acquireLock(
                $this->name,
                $this->acquisitionToken,
                $leaseSeconds,
                $waitSeconds,
                bucket: $this->bucket,
                owner: $this->ownerToken,
            );
            $isAcquired = true;
        } catch (BusyException) {
            $isAcquired = false;
        }
        if ($isAcquired && $leaseSeconds === null) {
            $this->permanentHoldToken = $this->acquisitionToken;
        }
        $this->acquisitionToken = null;
        return $isAcquired;
    }

    private function isHeldBy(string $owner): bool
    {
        return $this->client->lockInfo($this->name, Arguments::toToken($owner), $this->bucket)['owned'] ?? false;
    }
}
