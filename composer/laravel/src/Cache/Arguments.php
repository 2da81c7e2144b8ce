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
    /** Keys often contain user input, and those of rate limiters and locks cannot be evicted. */
    public const MAX_KEY_LENGTH = 250;
    private const MAX_TOKEN_LENGTH = 255;

    /** 100 years. Longer durations, such as PHP_INT_MAX, are a way to say "forever". */
    private const MAX_SECONDS = 3_153_600_000.0;

    /** Returns a key, lock name or bucket name. An empty or long one is replaced by its hash. */
    public static function toKey(mixed $key): string
    {
        $key = (string) $key;
        return $key === '' || \strlen($key) > self::MAX_KEY_LENGTH ? self::hash($key) : $key;
    }

    /** Like toKey(), for the owner of a lock. */
    public static function toToken(string $owner): string
    {
        return $owner === '' || strlen($owner) > self::MAX_TOKEN_LENGTH ? self::hash($owner) : $owner;
    }

    /** Returns the name of a limiter. */
    public static function toName(mixed $name): string
    {
        return (string) ($name instanceof \UnitEnum ? $name->value ?? $name->name : $name);
    }

    /** Returns a cache TTL. As in other Laravel stores, 0 or less means one second. */
    public static function toTtlSeconds(int|float|string|null $seconds): float
    {
        return self::toLeaseSeconds($seconds) ?? 1.0;
    }

    /**
     * Like toTtlSeconds(), for a raw request.
     *
     * @return array{ttl_ms: int}
     */
    public static function toTtlParams(int|float|string|null $seconds): array
    {
        return ['ttl_ms' => (int) ceil(self::toTtlSeconds($seconds) * 1000)];
    }

    /** Returns a lock lease, or null (no expiry) for 0 or less. */
    public static function toLeaseSeconds(int|float|string|null $seconds): ?float
    {
        return self::toWaitSeconds($seconds) ?: null;
    }

    /** Returns a wait timeout. 0 or less means not to wait. */
    public static function toWaitSeconds(int|float|string|null $seconds): float
    {
        return max(0.0, min((float) $seconds, self::MAX_SECONDS));
    }

    /**
     * Returns a counter increment.
     *
     * @throws \InvalidArgumentException if the amount is not an integer
     */
    public static function toInteger(mixed $amount): int
    {
        // PHP 8.5 warns when it converts NAN, or a float that is out of range.
        $isInRange = is_float($amount) ? abs($amount) < 2 ** 63 : is_numeric($amount) || is_bool($amount) || $amount === null;
        if (!$isInRange || (float) (int) $amount !== (float) $amount) {
            $given = is_scalar($amount) ? var_export($amount, true) : get_debug_type($amount);
            throw new \InvalidArgumentException("The increment must be an integer, [$given] given.");
        }
        return (int) $amount;
    }

    private static function hash(string $name): string
    {
        return 'sha256-' . hash('sha256', $name);
    }
}
