<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Token;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\Symfony\Lock\LockName;
use Psr\Cache\CacheItemPoolInterface;
use Psr\Log\LoggerInterface;
use Symfony\Contracts\Cache\ItemInterface;

/**
 * Prevents cache stampedes: one process computes a missing item while the others wait for its
 * result. Locks are per item, so a slow callback does not block unrelated keys.
 *
 * A callback may be blocked by something that a waiter holds, such as a session. The lock therefore
 * expires quickly, and the next waiter computes the item too while the others keep waiting.
 *
 * @internal
 */
final class StampedeProtection
{
    /** How long one computation can delay the next. */
    private const LEASE_SECONDS = 1.0;

    /** After this timeout, a waiting process computes the item without the lock. */
    private const WAIT_SECONDS = 30.0;

    /** The same for a process with an open session, which any number of callbacks may be waiting for. */
    private const SESSION_WAIT_SECONDS = 3.0;

    /** How long a forced computation is protected from earlier ones that are still running. */
    private const FENCE_TTL_SECONDS = 3600.0;

    /** True while this process computes an item. */
    private static bool $isComputing = false;

    /**
     * @param string $bucket holds the locks, and the fencing token of each item's latest forced
     *     computation
     */
    public function __construct(private readonly ClientInterface $client, private readonly string $bucket)
    {
    }

    /**
     * Replaces Symfony\Component\Cache\LockRegistry::compute().
     *
     * @param string $id identifies the item within the bucket
     * @param bool $isForced whether the caller needs a value computed after its call began
     *
     * @throws \Throwable if the callback throws
     */
    public function compute(
        string $id,
        bool $isForced,
        callable $callback,
        ItemInterface $item,
        bool &$save,
        CacheItemPoolInterface $pool,
        \Closure $setMetadata,
        ?LoggerInterface $logger,
    ): mixed {
        // Nested computations skip locking, as in Symfony.
        if (self::$isComputing) {
            return $callback($item, $save);
        }
        $name = LockName::of($id);
        $token = Token::random();
        $requestedAt = hrtime(true);
        try {
            [$fencingToken, $hasWaited] = $this->acquireLock($name, $token);
        } catch (CoatcheckException $e) {
            self::warn($logger, 'Failed to lock item "{key}"; computing it without stampede protection.', $item, $e);
            return $callback($item, $save);
        }
        self::$isComputing = true;
        try {
            $computed = $hasWaited && !$isForced ? $pool->getItem($item->getKey()) : null;
            if ($computed?->isHit()) {
                $save = false;
                return $computed->get();
            }
            $value = $callback($item, $save);
            $mayHaveExpired = (hrtime(true) - $requestedAt) / 1e9 >= self::LEASE_SECONDS;
            try {
                $save = $save && !($mayHaveExpired && $this->isSuperseded($name, $fencingToken));
                if ($save && $isForced) {
                    $this->client->bucket($this->bucket)->set($name, (string) $fencingToken, self::FENCE_TTL_SECONDS);
                }
            } catch (CoatcheckException $e) {
                self::warn($logger, 'Failed to order the computations of item "{key}"; saving it anyway.', $item, $e);
            }
            if ($save) {
                $setMetadata($item);
                $pool->save($item->set($value));
                $save = false;
            }
            return $value;
        } finally {
            self::$isComputing = false;
            try {
                $this->client->releaseLock($name, $token, $this->bucket);
            } catch (CoatcheckException $e) {
                self::warn($logger, 'Failed to unlock item "{key}"; the lock will expire.', $item, $e);
            }
        }
    }

    /** @return array{int, bool} the fencing token, and whether another process held the lock */
    private function acquireLock(string $name, string $token): array
    {
        $acquire = fn (float $waitSeconds): int => $this->client
            ->acquireLock($name, $token, self::LEASE_SECONDS, $waitSeconds, bucket: $this->bucket)['fencing_token'];
        try {
            return [$acquire(0.0), false];
        } catch (BusyException) {
            $hasSession = \function_exists('session_status') && session_status() === PHP_SESSION_ACTIVE;
            return [$acquire($hasSession ? self::SESSION_WAIT_SECONDS : self::WAIT_SECONDS), true];
        }
    }

    /** Reports whether a forced computation that began later has already finished. */
    private function isSuperseded(string $name, int $fencingToken): bool
    {
        return (int) $this->client->bucket($this->bucket)->get($name) > $fencingToken;
    }

    private static function warn(?LoggerInterface $logger, string $message, ItemInterface $item, \Throwable $e): void
    {
        $logger?->warning($message, ['key' => $item->getKey(), 'exception' => $e]);
    }
}
