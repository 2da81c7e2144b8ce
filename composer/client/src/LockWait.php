<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * The time that a request has spent waiting for a lock, whether or not it then acquired it.
 */
final class LockWait
{
    /**
     * @param string|null $lock the name of the lock, or null for the session's
     * @param string $route the route that waited
     * @param string $blockedBy the route that held the lock for most of the wait
     */
    public function __construct(
        public readonly ?string $lock,
        public readonly float $seconds,
        public readonly string $route,
        public readonly string $blockedBy,
    ) {
    }
}
