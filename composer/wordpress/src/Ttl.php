<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * The lifetime of a write.
 */
final class Ttl
{
    /** About 31,700 years, so that converting to milliseconds cannot overflow. */
    private const MAX_SECONDS = 10 ** 12;

    /** 0 for no expiry. */
    private readonly int $milliseconds;

    /** Whether the caller has passed one, as it would for a lock but not for a copy of a row. */
    public readonly bool $isExplicit;

    /**
     * @param int $seconds 0 for no expiry
     * @param int $maxSeconds 0 for no limit
     */
    public function __construct(int $seconds, int $maxSeconds = 0)
    {
        $this->isExplicit = $seconds !== 0;
        $seconds = $seconds ?: $maxSeconds;
        $this->milliseconds = match (true) {
            $seconds === 0 => 0,
            $seconds < 0 => 1,
            default => min($seconds, $maxSeconds ?: self::MAX_SECONDS) * 1000,
        };
    }

    /** @return array{ttl_ms?: int} the parameters of kv.set */
    public function toParams(): array
    {
        return $this->milliseconds === 0 ? [] : ['ttl_ms' => $this->milliseconds];
    }
}
