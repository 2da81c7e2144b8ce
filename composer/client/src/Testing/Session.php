<?php

declare(strict_types=1);

namespace Coatcheck\Client\Testing;

/**
 * A session of the fake. It outlives its data, so that stale writes can be rejected.
 *
 * @internal
 */
final class Session
{
    /** Null if the session does not exist. */
    public ?string $data = null;
    public string $label = '';
    public int $expiresAtMs = 0;
    public int $revision = 0;

    /** The fencing token of the latest grant of the lock. */
    public int $latestGrant = 0;

    /** Writes with a lower fencing token predate the latest destruction. */
    public int $destroyedAt = 0;

    public function __construct(public readonly string $prefix, public readonly string $handle)
    {
    }

    public function clear(): void
    {
        $this->data = null;
        $this->label = '';
        $this->revision = 0;
    }
}
