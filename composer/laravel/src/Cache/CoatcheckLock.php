<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Process;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Token;
use Coatcheck\ConnectionException;
use Coatcheck\Exception;
use Coatcheck\Laravel\Session\RequestTracker;
use Coatcheck\OutcomeUnknownException;
use Coatcheck\RefusedException;
use Coatcheck\TimeoutException;
use Coatcheck\UnavailableException;
use Illuminate\Cache\Lock;
use Illuminate\Container\Container;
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
    private const MAX_RETRY_SECONDS = 30;
    private const RETRY_DELAY_MICROSECONDS = 200_000;

    /**
     * Identifies the current acquisition to the daemon. It is retained only while the outcome is
     * unknown, so that a retry after a lost response succeeds, but a second acquisition does not.
     */
    private ?string $acquisitionToken = null;

    /** The token with which this object acquired the lock, until the first release(). */
    private ?string $holdToken = null;

    /** Whether this object has last acquired or refreshed the lock without expiry. */
    private bool $isPermanent = false;

    /** The owner in the form that the daemon accepts. */
    private readonly string $ownerToken;

    /**
     * @param int|float $seconds the TTL; 0 for no expiry
     * @param string|null $owner the owner token; random by default
     * @param string|null $originBucket where the dispatcher of the running unique job has taken this lock
     */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly string $bucket,
        string $name,
        $seconds,
        $owner = null,
        private readonly ?string $originBucket = null,
    ) {
        parent::__construct(self::toName($name), $seconds, (string) ($owner ?? Token::random()));
        $this->ownerToken = Arguments::toToken($this->owner);
    }

    /**
     * Replaces the ID in a "session:<ID>" lock name, as used by Route::block(), with its handle.
     * Lock names are visible to operators, and a session ID is a credential.
     */
    public static function toName(string $name): string
    {
        $prefix = 'session:';
        return Arguments::toKey(str_starts_with($name, $prefix) ? $prefix . SessionHandle::of(substr($name, strlen($prefix))) : $name);
    }

    /** @throws Exception if the request fails */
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
     * @throws Exception if the request fails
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
     * If this object holds the lock without expiry, the first call retries for up to 30 s during an outage.
     *
     * @return bool false when this owner no longer holds the lock, because it was released or has
     *     expired
     *
     * @throws Exception if the request fails
     */
    public function release()
    {
        $retryToken = $this->isPermanent ? $this->holdToken : null;
        $this->holdToken = null;
        try {
            return $this->client->releaseLock($this->name, $this->ownerToken, $this->bucket);
        } catch (Exception $failure) {
            if ($retryToken === null) {
                throw $failure;
            }
        }
        // By now, another process may have acquired the lock with the same owner, but not with this token.
        return self::retryDuringOutage(
            $failure,
            fn (bool $mayHaveReleased) => $this->client->releaseLock($this->name, $retryToken, $this->bucket) || $mayHaveReleased,
        );
    }

    /**
     * Outside a web request, it retries for up to 30 s during an outage, or a unique job would stay locked.
     *
     * @throws Exception if the request fails
     */
    public function forceRelease()
    {
        $bucket = $this->holdToken === null ? $this->originBucket ?? $this->bucket : $this->bucket;
        if (self::isInWebRequest()) {
            $this->client->forceReleaseLock($this->name, $bucket);
            return;
        }
        $fencingTokens = null;
        $attempt = function () use ($bucket, &$fencingTokens): bool {
            // By the next attempt, another process may have acquired the lock, which it must keep.
            $fencingTokens ??= array_column($this->client->lockInfo($this->name, '', $bucket)['holders'] ?? [], 'fencing_token');
            foreach ($fencingTokens as $fencingToken) {
                $this->client->call('lock.force_release', ['name' => $this->name, 'bucket' => $bucket, 'fencing_token' => $fencingToken]);
            }
            return true;
        };
        try {
            $attempt();
        } catch (Exception $failure) {
            self::retryDuringOutage($failure, $attempt);
        }
    }

    /**
     * Resets the lock's TTL.
     *
     * @param int|float|null $seconds defaults to the original TTL; 0 for no expiry
     * @return bool false when this owner no longer holds the lock
     *
     * @throws Exception if the request fails
     */
    public function refresh($seconds = null)
    {
        try {
            $lease = Arguments::toLeaseSeconds($seconds ?? $this->seconds);
            $this->client->renewLock($this->name, $this->ownerToken, $lease, $this->bucket);
            $this->isPermanent = $lease === null;
            return true;
        } catch (RefusedException) {
            return false;
        }
    }

    /** @throws Exception if the request fails */
    public function isLocked(): bool
    {
        return $this->client->lockInfo($this->name, '', $this->bucket) !== null;
    }

    /** @throws Exception if the request fails */
    public function isOwnedByCurrentProcess()
    {
        return $this->isOwnedBy($this->owner);
    }

    /**
     * @param string|null $owner null to check whether the lock is free
     *
     * @throws Exception if the request fails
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

    private static function isInWebRequest(): bool
    {
        $container = Container::getInstance();
        return $container->bound(RequestTracker::class) ? $container->make(RequestTracker::class)->isHandlingRequest() : !Process::isCli();
    }

    private function acquireWithin(float $waitSeconds): bool
    {
        $token = $this->acquisitionToken ??= Token::random();
        $leaseSeconds = Arguments::toLeaseSeconds($this->seconds);
        $attempt = fn () => $this->requestLock($token, $leaseSeconds, $waitSeconds);
        try {
            $isAcquired = $attempt();
        } catch (ConnectionException | OutcomeUnknownException $failure) {
            // The lock may have been granted, and the caller would not release it.
            $mustRetry = $leaseSeconds === null && $failure->isOutcomeUnknown();
            $isAcquired = $mustRetry ? self::retryDuringOutage($failure, $attempt) : throw $failure;
        }
        if ($isAcquired) {
            $this->holdToken = $token;
            $this->isPermanent = $leaseSeconds === null;
        }
        $this->acquisitionToken = null;
        return $isAcquired;
    }

    private function requestLock(string $token, ?float $leaseSeconds, float $waitSeconds): bool
    {
        try {
            $this->client->acquireLock($this->name, $token, $leaseSeconds, $waitSeconds, bucket: $this->bucket, owner: $this->ownerToken);
            return true;
        } catch (BusyException) {
            return false;
        }
    }

    /**
     * Retries a request whose failure may leave a lock without expiry held, which nothing else would
     * ever free. No other request may be retried, or new ones would fill the pool during an outage.
     *
     * @param \Closure(bool): bool $attempt is told whether an earlier attempt may have taken effect
     *
     * @throws Exception if the outage lasts, or if an attempt fails for another reason
     */
    private static function retryDuringOutage(Exception $failure, \Closure $attempt): bool
    {
        $deadlineNs = hrtime(true) + self::MAX_RETRY_SECONDS * 1_000_000_000;
        while (self::isTransient($failure) && hrtime(true) < $deadlineNs) {
            usleep(self::RETRY_DELAY_MICROSECONDS);
            try {
                return $attempt($failure->isOutcomeUnknown());
            } catch (Exception $e) {
                $failure = self::isTransient($e) && $failure->isOutcomeUnknown() ? $failure : $e;
            }
        }
        throw $failure;
    }

    private static function isTransient(Exception $e): bool
    {
        return $e instanceof ConnectionException || $e instanceof OutcomeUnknownException
            || $e instanceof TimeoutException || $e instanceof UnavailableException;
    }

    private function isHeldBy(string $owner): bool
    {
        return $this->client->lockInfo($this->name, Arguments::toToken($owner), $this->bucket)['owned'] ?? false;
    }
}
