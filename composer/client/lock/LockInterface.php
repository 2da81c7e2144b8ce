<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * A named, non-reentrant lock.
 */
interface LockInterface
{
    /**
     * Acquires the lock. Waiters are served in FIFO order on each host.
     *
     * @return int the fencing token
     *
     * @throws LockTimeoutException if the lock is not available within $waitSeconds
     * @throws LockLostException if this object lost its previous acquisition unnoticed
     * @throws \ValueError if $waitSeconds is negative or exceeds one day
     * @throws \LogicException if this object already holds the lock
     * @throws Exception if the request fails; the lock is not held
     */
    public function acquire(float $waitSeconds = 30.0): int;

    /**
     * Like acquire(), but returns false instead of throwing LockTimeoutException.
     *
     * @throws Exception|\LogicException as acquire() does
     */
    public function tryAcquire(float $waitSeconds = 0.0): bool;

    /**
     * Releases the lock. Does nothing if it has not been acquired.
     *
     * @throws LockLostException if the lock was lost at any time since it was acquired
     * @throws Exception if the request fails; the lock is given up regardless
     */
    public function release(): void;

    /**
     * Calls $callback under the lock, which stays held even if the callback is a worker loop. An
     * exception from the callback takes precedence over a failure to release.
     *
     * @template T
     * @param callable(): T $callback
     * @return T
     *
     * @throws LockTimeoutException if the lock is not available within $waitSeconds
     * @throws LockLostException if the lock was lost while the callback ran
     * @throws Exception|\LogicException as acquire() and release() do
     */
    public function run(callable $callback, float $waitSeconds = 30.0): mixed;

    /**
     * Checks with the daemon whether this object holds the lock.
     *
     * @throws Exception if the request fails
     */
    public function isHeld(): bool;

    /**
     * Verifies with the daemon that this object holds the lock.
     *
     * @throws LockLostException if the lock was lost
     * @throws \LogicException if it has not been acquired
     * @throws Exception if the request fails
     */
    public function assertHeld(): void;

    /**
     * Returns a number that increases with every acquisition of this name.
     *
     * @throws Exception|\LogicException as assertHeld() does
     */
    public function fencingToken(): int;
}
