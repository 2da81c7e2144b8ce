<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

/**
 * Normalizes the loosely typed arguments of Laravel's cache API.
 *
 * @internal
 */
final class Arguments
{
    /** Returns a cache TTL. As in other Laravel stores, 0 or less means one second. */
    public static function toTtlSeconds(int|float|string $seconds): float
    {
        return $seconds > 0 ? (float) $seconds : 1.0;
    }

    /** Returns a lock lease, or null (no expiry) for 0 or less. */
    public static function toLeaseSeconds(int|float|string|null $seconds): ?float
    {
        return $seconds > 0 ? (float) $seconds : null;
    }

    /**
     * Returns a counter increment.
     *
     * @throws \InvalidArgumentException if the amount is not an integer
     */
    public static function toInteger(mixed $amount): int
    {
        if (!is_numeric($amount) || (float) (int) $amount !== (float) $amount) {
            $given = is_scalar($amount) ? $amount : get_debug_type($amount);
            throw new \InvalidArgumentException("The increment must be an integer, [$given] given.");
        }
        return (int) $amount;
    }
}
