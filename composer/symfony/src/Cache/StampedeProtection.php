<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\Client\ClientInterface;
use Psr\Cache\CacheItemPoolInterface;
use Psr\Log\LoggerInterface;
use Symfony\Contracts\Cache\ItemInterface;

/**
 * Prevents cache stampedes: one process computes a missing item while the others wait for its
 * result. Locks are per item, so a slow callback does not block unrelated keys.
 *
 * @internal
 */
final class StampedeProtection
{
    /** After this timeout, a waiting process computes the item itself. */
    private const WAIT_SECONDS = 30.0;

    /** True while this process computes an item. */
    private static bool $isComputing = false;

    public function __construct(private readonly ClientInterface $client, private readonly string $bucket)
    {
    }

    /**
     * Has the same signature as Symfony\Component\Cache\LockRegistry::compute().
     *
     * @throws \Throwable if the callback throws
     */
    public function __invoke(
        callable $callback,
        ItemInterface $item,
        bool &$save,
        CacheItemPoolInterface $pool,
        ?\Closure $setMetadata = null,
        ?LoggerInterface $logger = null,
    ): mixed {
        // Nested computations skip locking, because they could deadlock with another process.
        if (self::$isComputing) {
            return $callback($item, $save);
        }
        $lock = $this->client->lock($item->getKey(), bucket: "$this->bucket@computing");
        try {
            if (!$lock->tryAcquire()) {
                $lock->tryAcquire(self::WAIT_SECONDS);
                $computed = $pool->getItem($item->getKey());
                if ($computed->isHit()) {
                    $save = false;
                    return $computed->get();
                }
            }
        } catch (\Coatcheck\Exception $e) {
            $logger?->warning('Failed to lock item "{key}"; computing it without stampede protection.', [
                'key' => $item->getKey(),
                'exception' => $e,
            ]);
        }
        self::$isComputing = true;
        try {
            $value = $callback($item, $save);
            if ($save) {
                if ($setMetadata !== null) {
                    $setMetadata($item);
                }
                $pool->save($item->set($value));
                $save = false;
            }
            return $value;
        } finally {
            self::$isComputing = false;
            unset($lock); // the destructor releases the lock
        }
    }
}
