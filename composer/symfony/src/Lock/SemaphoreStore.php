<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Token;
use Coatcheck\RefusedException;
use Symfony\Component\Semaphore\Exception\SemaphoreAcquiringException;
use Symfony\Component\Semaphore\Exception\SemaphoreExpiredException;
use Symfony\Component\Semaphore\Exception\SemaphoreReleasingException;
use Symfony\Component\Semaphore\Key;
use Symfony\Component\Semaphore\PersistingStoreInterface;

/**
 * A store for symfony/semaphore. A serialized key can be used in another process.
 *
 * A key with weight N acquires N slots in one round trip, and rolls back if any is unavailable.
 * This is not atomic, so two weighted keys that race can both fail.
 */
final class SemaphoreStore implements PersistingStoreInterface
{
    public function __construct(private readonly ClientInterface $client, private readonly string $bucket = 'semaphores')
    {
    }

    /**
     * @throws SemaphoreAcquiringException when there are not enough free slots
     * @throws \Coatcheck\Exception if the request fails
     */
    public function save(Key $key, float $ttlInSecond): void
    {
        if (!$key->hasState(self::class)) {
            $key->setState(self::class, Token::random());
        }
        $responses = $this->forEachSlot($key, 'lock.acquire', [
            'lease_ms' => max(1, (int) ceil($ttlInSecond * 1000)),
            'slots' => $key->getLimit(),
        ]);
        foreach ($responses as $response) {
            if ($response instanceof \Throwable) {
                $failure = $response instanceof BusyException
                    ? new SemaphoreAcquiringException($key, $response->getMessage())
                    : $response;
                try {
                    $this->delete($key);
                } finally {
                    throw $failure; // PHP chains a rollback error as the previous exception
                }
            }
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
            && ($this->client->lockInfo((string) $key, "{$key->getState(self::class)}:1", $this->bucket)['owned'] ?? false);
    }

    /**
     * @throws SemaphoreExpiredException when the key has lost a slot
     * @throws \Coatcheck\Exception if the request fails
     */
    public function putOffExpiration(Key $key, float $ttlInSecond): void
    {
        if (!$key->hasState(self::class)) {
            throw new SemaphoreExpiredException($key, 'it was not acquired');
        }
        $responses = $this->forEachSlot($key, 'lock.renew', ['lease_ms' => max(1, (int) ceil($ttlInSecond * 1000))]);
        foreach ($responses as $response) {
            if ($response instanceof \Throwable) {
                throw $response instanceof RefusedException
                    ? new SemaphoreExpiredException($key, $response->getMessage())
                    : $response;
            }
        }
    }

    /**
     * @param array<string, mixed> $params
     * @return list<mixed> a response or exception for each slot
     */
    private function forEachSlot(Key $key, string $method, array $params): array
    {
        return $this->client->pipeline(array_map(fn (int $slot): array => [$method, $params + [
            'name' => (string) $key,
            'bucket' => $this->bucket,
            'token' => "{$key->getState(self::class)}:$slot",
        ]], range(1, $key->getWeight())));
    }
}
