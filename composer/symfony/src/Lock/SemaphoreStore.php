<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Token;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;
use Symfony\Component\Semaphore\Exception\InvalidArgumentException;
use Symfony\Component\Semaphore\Exception\SemaphoreAcquiringException;
use Symfony\Component\Semaphore\Exception\SemaphoreExpiredException;
use Symfony\Component\Semaphore\Exception\SemaphoreReleasingException;
use Symfony\Component\Semaphore\Key;
use Symfony\Component\Semaphore\PersistingStoreInterface;

/**
 * A store for symfony/semaphore. A serialized key can be used in another process.
 */
final class SemaphoreStore implements PersistingStoreInterface
{
    public function __construct(private readonly ClientInterface $client, private readonly string $bucket = 'semaphores')
    {
    }

    /**
     * @throws SemaphoreAcquiringException when there are not enough free slots
     * @throws InvalidArgumentException if the TTL is negative
     * @throws \Coatcheck\Exception if the request fails
     */
    public function save(Key $key, float $ttlInSecond): void
    {
        $lease = self::toLeaseSeconds($ttlInSecond);
        if (!$key->hasState(self::class)) {
            // The key retains the token even if the request fails, so that it can retry or release.
            $key->setState(self::class, Token::random());
        }
        try {
            $this->client->acquireLock(
                LockName::of($key),
                $key->getState(self::class),
                $lease,
                bucket: $this->bucket,
                slots: $key->getLimit(),
                weight: $key->getWeight(),
            );
        } catch (BusyException $e) {
            throw new SemaphoreAcquiringException($key, $e->getMessage());
        }
    }

    /**
     * On failure the key retains its token, so the call can be retried.
     *
     * @throws SemaphoreReleasingException if the request fails
     */
    public function delete(Key $key): void
    {
        if (!$key->hasState(self::class)) {
            return;
        }
        try {
            $this->client->releaseLock(LockName::of($key), $key->getState(self::class), $this->bucket);
        } catch (CoatcheckException $e) {
            throw new SemaphoreReleasingException($key, $e->getMessage());
        }
        $key->removeState(self::class);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function exists(Key $key): bool
    {
        return $key->hasState(self::class)
            && ($this->client->lockInfo(LockName::of($key), $key->getState(self::class), $this->bucket)['owned'] ?? false);
    }

    /**
     * @throws SemaphoreExpiredException when the key no longer holds its slots
     * @throws InvalidArgumentException if the TTL is negative
     * @throws \Coatcheck\Exception if the request fails
     */
    public function putOffExpiration(Key $key, float $ttlInSecond): void
    {
        $lease = self::toLeaseSeconds($ttlInSecond);
        if (!$key->hasState(self::class)) {
            throw new SemaphoreExpiredException($key, 'it was not acquired');
        }
        try {
            $this->client->renewLock(LockName::of($key), $key->getState(self::class), $lease, $this->bucket);
        } catch (RefusedException $e) {
            throw new SemaphoreExpiredException($key, $e->getMessage());
        }
    }

    private static function toLeaseSeconds(float $ttl): float
    {
        if (!($ttl >= 0)) {
            throw new InvalidArgumentException("The semaphore TTL must not be negative, got $ttl.");
        }
        return max(0.001, min($ttl, 1e12));
    }
}
