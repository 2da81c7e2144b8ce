<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Token;
use Coatcheck\RefusedException;
use Symfony\Component\Semaphore\Exception\InvalidArgumentException;
use Symfony\Component\Semaphore\Exception\SemaphoreAcquiringException;
use Symfony\Component\Semaphore\Exception\SemaphoreExpiredException;
use Symfony\Component\Semaphore\Exception\SemaphoreReleasingException;
use Symfony\Component\Semaphore\Key;
use Symfony\Component\Semaphore\PersistingStoreInterface;

/**
 * A store for symfony/semaphore. A serialized key can be used in another process.
 *
 * A key with weight N acquires N slots, and rolls back if any is unavailable. It holds a guard lock
 * meanwhile, so that slots which are about to be rolled back cannot make another key fail.
 */
final class SemaphoreStore implements PersistingStoreInterface
{
    private const GUARD_WAIT_SECONDS = 5.0;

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
        $leaseMs = self::convertTtl($ttlInSecond);
        if ($key->getWeight() === 1 && $this->acquireSlots($key, $leaseMs) === null) {
            return;
        }
        // The destructor releases the guard.
        $guard = $this->client->lock(LockName::of($key), bucket: "$this->bucket@guard");
        $guard->acquire(self::GUARD_WAIT_SECONDS);
        $refusal = $this->acquireSlots($key, $leaseMs);
        if ($refusal !== null) {
            throw new SemaphoreAcquiringException($key, $refusal->getMessage());
        }
    }

    /**
     * Releases all slots. On failure the key retains its token, so the call can be retried.
     *
     * @throws SemaphoreReleasingException if a slot cannot be released
     * @throws \Coatcheck\Exception if the request fails
     */
    public function delete(Key $key): void
    {
        if (!$key->hasState(self::class)) {
            return;
        }
        foreach ($this->forEachSlot($key, 'lock.release', []) as $response) {
            if ($response instanceof \Throwable) {
                throw new SemaphoreReleasingException($key, $response->getMessage());
            }
        }
        $key->removeState(self::class);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function exists(Key $key): bool
    {
        return $key->hasState(self::class)
            && ($this->client->lockInfo(LockName::of($key), "{$key->getState(self::class)}:1", $this->bucket)['owned'] ?? false);
    }

    /**
     * @throws SemaphoreExpiredException when the key has lost a slot
     * @throws InvalidArgumentException if the TTL is negative
     * @throws \Coatcheck\Exception if the request fails
     */
    public function putOffExpiration(Key $key, float $ttlInSecond): void
    {
        $leaseMs = self::convertTtl($ttlInSecond);
        if (!$key->hasState(self::class)) {
            throw new SemaphoreExpiredException($key, 'it was not acquired');
        }
        $responses = $this->forEachSlot($key, 'lock.renew', ['lease_ms' => $leaseMs]);
        foreach ($responses as $response) {
            if ($response instanceof \Throwable) {
                throw $response instanceof RefusedException
                    ? new SemaphoreExpiredException($key, $response->getMessage())
                    : $response;
            }
        }
    }

    /** @return BusyException|null null if all slots were acquired */
    private function acquireSlots(Key $key, int $leaseMs): ?BusyException
    {
        $isNew = !$key->hasState(self::class);
        if ($isNew) {
            $key->setState(self::class, Token::random());
        }
        foreach ($this->forEachSlot($key, 'lock.acquire', ['lease_ms' => $leaseMs, 'slots' => $key->getLimit()]) as $response) {
            if ($response instanceof BusyException) {
                $this->delete($key);
                return $response;
            }
            if ($response instanceof \Throwable) {
                try {
                    if ($isNew) { // otherwise the caller may still rely on the slots that it holds
                        $this->delete($key);
                    }
                } finally {
                    throw $response; // PHP chains a rollback error as the previous exception
                }
            }
        }
        return null;
    }

    /** @return int the lease in milliseconds */
    private static function convertTtl(float $seconds): int
    {
        if (!($seconds >= 0)) {
            throw new InvalidArgumentException("The semaphore TTL must not be negative, got $seconds.");
        }
        return max(1, (int) ceil(min($seconds, 1e12) * 1000));
    }

    /**
     * @param array<string, mixed> $params
     * @return list<mixed> a response or exception for each slot
     */
    private function forEachSlot(Key $key, string $method, array $params): array
    {
        return $this->client->pipeline(array_map(fn (int $slot): array => [$method, $params + [
            'name' => LockName::of($key),
            'bucket' => $this->bucket,
            'token' => "{$key->getState(self::class)}:$slot",
        ]], range(1, $key->getWeight())));
    }
}
