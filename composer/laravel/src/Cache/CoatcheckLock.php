<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Token;
use Coatcheck\RefusedException;
use Illuminate\Cache\Lock;
use Illuminate\Contracts\Cache\LockTimeoutException;

/**
 * A lock of Laravel in the daemon. It is detached: it outlives the process until its time is over,
 * and any process that knows its owner string can release it.
 *
 * - block() is one request. The daemon answers it when the lock is granted. Nothing polls, and
 *   waiters are served in the order in which they came.
 * - As on Laravel's other stores, get() is false while the lock is held, also for its own owner.
 * - If the answer to an acquisition was lost (an exception with isOutcomeUnknown()), it can be
 *   repeated or released.
 */
final class CoatcheckLock extends Lock
{
    /** How long an attempt for a given owner waits for another attempt of the same owner. */
    private const TRY_WAIT_SECONDS = 5.0;

    /**
     * True when only this object can have used this owner and the lock was never granted to it.
     * Then the daemon's answer is enough. Otherwise see tryOnce().
     */
    private bool $ownerIsNew;

    /**
     * @param string $bucket of the lock
     * @param int|float $seconds 0 for no expiry
     * @param string|null $owner by default a new secret
     */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly string $bucket,
        string $name,
        $seconds,
        $owner = null,
    ) {
        $this->ownerIsNew = $owner === null;
        parent::__construct($name, $seconds, $owner ?? Token::random());
    }

    /**
     * Returns the name under which the daemon knows a lock. Laravel's session blocking names its
     * lock "session:<session ID>", and operators can see lock names, so the ID is replaced by its
     * handle. Distinct names stay distinct.
     */
    public static function daemonName(string $name): string
    {
        $prefix = 'session:';
        return str_starts_with($name, $prefix) ? $prefix . SessionHandle::of(substr($name, strlen($prefix))) : $name;
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function acquire()
    {
        return $this->ownerIsNew ? $this->ask(0.0) : $this->tryOnce();
    }

    /**
     * Waits in the daemon.
     *
     * @param int|float $seconds
     * @param callable|null $callback
     * @return mixed true, or what the callback returns; the lock is released after it
     *
     * @throws LockTimeoutException when the lock was not granted in time
     */
    public function block($seconds, $callback = null)
    {
        $deadline = self::now() + max(0.0, (float) $seconds);
        while (!$this->takeUntil($deadline)) {
            if (self::now() >= $deadline) {
                throw new LockTimeoutException("the lock $this->name was not free within $seconds s");
            }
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
     * @return bool false when this owner no longer holds the lock, because it was released or has
     *     expired
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function release()
    {
        return $this->client->releaseLock($this->name, $this->owner, $this->bucket);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function forceRelease()
    {
        $this->client->forceReleaseLock($this->name, $this->bucket);
    }

    /**
     * Restarts the lock's time.
     *
     * @param int|float|null $seconds by default the lock's own; 0 for no expiry
     * @return bool false when this owner no longer holds the lock
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function refresh($seconds = null)
    {
        try {
            $lease = Numbers::ofLease($seconds ?? $this->seconds);
            $this->client->renewLock($this->name, $this->owner, $lease, $this->bucket);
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

    public function isOwnedByCurrentProcess()
    {
        return $this->isOwnedBy($this->owner);
    }

    /** @param string|null $owner null asks whether the lock is free */
    public function isOwnedBy($owner)
    {
        return $owner === null ? !$this->isLocked() : is_string($owner) && $owner !== '' && $this->isHeldBy($owner);
    }

    /**
     * The daemon never returns a token, because the token is enough to release the lock.
     *
     * @return string|null the owner if it is this object's, an empty string if it is another one;
     *     null when the lock is free
     */
    protected function getCurrentOwner()
    {
        $info = $this->client->lockInfo($this->name, $this->owner, $this->bucket);
        return $info === null ? null : ($info['owned'] ? $this->owner : '');
    }

    private function takeUntil(float $deadline): bool
    {
        if ($this->ownerIsNew) {
            return $this->ask($deadline - self::now());
        }
        return $this->tryOnce() || ($this->awaitRelease($deadline) && $this->tryOnce());
    }

    /**
     * Waits in the daemon with a different token, because the daemon would grant the lock to its
     * own owner again.
     */
    private function awaitRelease(float $deadline): bool
    {
        $visitor = new self($this->client, $this->bucket, $this->name, 1);
        return $visitor->ask($deadline - self::now()) && $visitor->release();
    }

    /**
     * Tries to take the lock for an owner that other processes may also use. The daemon grants a
     * lock again to the same token, but Laravel expects false while the lock is held. So only one
     * process at a time checks whether the owner holds the lock, and takes it if not.
     */
    private function tryOnce(): bool
    {
        return $this->client->lock($this->name, bucket: "$this->bucket#try")
            ->run(fn () => !$this->isHeldBy($this->owner) && $this->ask(0.0), self::TRY_WAIT_SECONDS);
    }

    private function ask(float $waitSeconds): bool
    {
        try {
            $this->client->acquireLock(
                $this->name,
                $this->owner,
                Numbers::ofLease($this->seconds),
                max(0.0, $waitSeconds),
                bucket: $this->bucket,
            );
        } catch (BusyException) {
            return false;
        }
        $this->ownerIsNew = false;
        return true;
    }

    private function isHeldBy(string $owner): bool
    {
        return $this->client->lockInfo($this->name, $owner, $this->bucket)['owned'] ?? false;
    }

    /** Seconds of the monotonic clock. */
    private static function now(): float
    {
        return hrtime(true) / 1e9;
    }
}
