<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Lock;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Token;
use Coatcheck\RefusedException;
use Symfony\Component\Semaphore\Exception\SemaphoreAcquiringException;
use Symfony\Component\Semaphore\Exception\SemaphoreExpiredException;
use Symfony\Component\Semaphore\Key;
use Symfony\Component\Semaphore\PersistingStoreInterface;

/**
 * Semaphores of symfony/semaphore in the daemon. A serialised key works in another process.
 *
 * A key with a weight takes as many slots, in one round trip. If there are not enough, it gives
 * back those that it got. So two heavy keys that come at the same time can both fail.
 */
final class SemaphoreStore implements PersistingStoreInterface
{
    public function __construct(private readonly ClientInterface $client, private readonly string $bucket = 'semaphores')
    {
    }

    /** @throws SemaphoreAcquiringException when there are not enough free slots */
    public function save(Key $key, float $ttlInSecond): void
    {
        if (!$key->hasState(self::class)) {
            $key->setState(self::class, Token::random());
        }
        $answers = $this->forEachSlot($key, 'lock.acquire', [
            'lease_ms' => max(1, (int) ceil($ttlInSecond * 1000)),
            'slots' => $key->getLimit(),
        ]);
        foreach ($answers as $answer) {
            if ($answer instanceof \Throwable) {
                $this->delete($key);
                throw $answer instanceof BusyException
                    ? new SemaphoreAcquiringException($key, $answer->getMessage())
                    : $answer;
            }
        }
    }

    public function delete(Key $key): void
    {
        $key->hasState(self::class) && $this->forEachSlot($key, 'lock.release', []);
        $key->removeState(self::class);
    }

    public function exists(Key $key): bool
    {
        return $key->hasState(self::class)
            && ($this->client->lockInfo((string) $key, "{$key->getState(self::class)}:1", $this->bucket)['owned'] ?? false);
    }

    /** @throws SemaphoreExpiredException when the key has lost a slot */
    public function putOffExpiration(Key $key, float $ttlInSecond): void
    {
        $answers = $key->hasState(self::class)
            ? $this->forEachSlot($key, 'lock.renew', ['lease_ms' => max(1, (int) ceil($ttlInSecond * 1000))])
            : [new SemaphoreExpiredException($key, 'it was not acquired')];
        foreach ($answers as $answer) {
            if ($answer instanceof \Throwable) {
                throw $answer instanceof RefusedException
                    ? new SemaphoreExpiredException($key, $answer->getMessage())
                    : $answer;
            }
        }
    }

    /**
     * @param array<string, mixed> $params
     * @return list<mixed> the answers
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
