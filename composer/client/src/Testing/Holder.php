<?php

declare(strict_types=1);

namespace Coatcheck\Client\Testing;

use Coatcheck\Client\Process;

/**
 * One grant of a fake lock.
 *
 * @internal
 */
final class Holder
{
    /** @param int|null $expiresAtMs null for a bound lock, which the daemon would keep renewing */
    public function __construct(
        public readonly string $token,
        public readonly ?string $owner,
        public readonly int $fencingToken,
        public readonly bool $isShared,
        public readonly int $weight,
        public readonly string $route,
        public readonly int $acquiredAtMs,
        public bool $isBound,
        public bool $isWorkerScoped,
        public ?int $expiresAtMs,
    ) {
    }

    /** @return array<string, mixed> */
    public function describe(int $nowMs): array
    {
        return [
            'pid' => Process::id(),
            'sapi' => PHP_SAPI,
            'route' => $this->route,
            'held_ms' => $nowMs - $this->acquiredAtMs,
            'fencing_token' => $this->fencingToken,
            'bound' => $this->isBound,
        ] + ($this->expiresAtMs === null ? [] : ['lease_left_ms' => $this->expiresAtMs - $nowMs]);
    }
}
