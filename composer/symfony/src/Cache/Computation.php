<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\Client\ClientInterface;
use Psr\Cache\CacheItemPoolInterface;
use Psr\Log\LoggerInterface;
use Symfony\Contracts\Cache\ItemInterface;

/**
 * Lets one process at a time compute a missing item. The others wait in the daemon, and then read
 * it. Each item has its own lock, so a slow computation delays no other item.
 *
 * @internal
 */
final class Computation
{
    /** After this time a process computes the item itself. */
    private const WAIT_SECONDS = 30.0;

    /** True while this process computes an item. */
    private static bool $isRunning = false;

    public function __construct(private readonly ClientInterface $client, private readonly string $bucket)
    {
    }

    /** The parameters are those of Symfony\Component\Cache\LockRegistry::compute(). */
    public function __invoke(
        callable $callback,
        ItemInterface $item,
        bool &$save,
        CacheItemPoolInterface $pool,
        ?\Closure $setMetadata = null,
        ?LoggerInterface $logger = null,
    ): mixed {
        // A computation that needs other items never waits for them. Otherwise two processes could
        // wait for each other.
        if (self::$isRunning) {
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
        } catch (\Coatcheck\Exception $failure) {
            $logger?->warning('Item "{key}" is computed without a lock', ['key' => $item->getKey(), 'exception' => $failure]);
        }
        self::$isRunning = true;
        try {
            $value = $callback($item, $save);
            if ($save) {
                $setMetadata === null || $setMetadata($item);
                $pool->save($item->set($value));
                $save = false;
            }
            return $value;
        } finally {
            self::$isRunning = false;
            unset($lock); // releases it
        }
    }
}
