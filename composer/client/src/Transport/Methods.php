<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\BusyException;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;

/**
 * Classifies protocol methods by their retry, blocking and locking behavior.
 *
 * @internal
 */
final class Methods
{
    private const MAX_WAIT_MS = 24 * 3600 * 1000;

    /** How long session requests wait for daemon startup. Matches the default lock_wait. */
    private const SESSION_START_SECONDS = 30.0;

    /**
     * Returns whether the request may be retried after the connection was lost.
     *
     * @param array<string, mixed> $params
     */
    public static function isIdempotent(string $method, array $params): bool
    {
        if (isset(MethodTable::RETRY_IF_FENCED[$method])) {
            return !isset($params['base']) && (isset($params['token']) || ($params['touch'] ?? false) === true);
        }
        return isset(MethodTable::RETRY_ALWAYS[$method]);
    }

    /**
     * Returns how long the request may block in the daemon.
     *
     * @param array<string, mixed> $params
     */
    public static function requestedWaitSeconds(string $method, array $params): float
    {
        $waitMs = isset(MethodTable::WAIT_PARAM[$method]) ? ($params[MethodTable::WAIT_PARAM[$method]] ?? 0) : 0;
        return is_int($waitMs) ? min(max(0, $waitMs), self::MAX_WAIT_MS) / 1000 : 0.0;
    }

    /**
     * Returns how long the request may wait for daemon startup.
     *
     * @param array<string, mixed> $params
     */
    public static function startupWaitSeconds(string $method, array $params): float
    {
        return str_starts_with($method, 'session.') && !isset($params['wait_ms'])
            ? self::SESSION_START_SECONDS
            : self::requestedWaitSeconds($method, $params);
    }

    /** True for requests that must reach the daemon, which would otherwise keep renewing a lock. */
    public static function isRelease(string $method): bool
    {
        return isset(MethodTable::RELEASES[$method]);
    }

    /**
     * Reports whether the request may acquire a lock that is bound to the connection.
     *
     * @param array<string, mixed> $params
     */
    public static function mayBindLock(string $method, array $params): bool
    {
        return isset($params['token']) && ($method === 'session.open' || ($params['bound'] ?? false) === true);
    }

    /**
     * Reports whether the caller no longer needs the token's lock, even if the request failed.
     *
     * @param array<string, mixed> $params
     */
    public static function givesUpLock(string $method, array $params, mixed $response): bool
    {
        return isset($params['token']) && match ($method) {
            'lock.release', 'session.release', 'session.destroy' => true,
            'session.commit' => ($params['release'] ?? false) === true
                && (!is_array($response) || ($response['released'] ?? false) === true),
            default => false,
        };
    }

    /**
     * Reports whether the response confirms that the token no longer holds its session lock. A
     * rejected commit releases the lock; a TTL refresh of a missing session does not.
     *
     * @param array<string, mixed> $params
     */
    public static function releasesSessionLock(string $method, array $params, mixed $response): bool
    {
        return match ($method) {
            'session.release', 'session.destroy' => !$response instanceof CoatcheckException,
            'session.commit' => ($params['release'] ?? false) === true
                && ($response instanceof RefusedException || (is_array($response) && ($response['released'] ?? false) === true)),
            'session.open' => $response instanceof BusyException
                || (is_array($response) && ($response['locked'] ?? true) === false),
            default => false,
        };
    }
}
