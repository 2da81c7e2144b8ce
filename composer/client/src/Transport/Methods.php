<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Exception\BusyException;
use Coatcheck\Client\Exception\RefusedException;
use Coatcheck\Client\Exception\RequestFailed;

/**
 * The properties of the protocol's methods: whether a request can be sent twice, asks the daemon to
 * wait, can leave a bound lock, or ends one.
 *
 * @internal
 */
final class Methods
{
    private const MAX_WAIT_MS = 24 * 3600 * 1000;

    /**
     * How long a session request waits for a daemon that starts. This is the default of lock_wait.
     */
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
     * Returns how long the request itself asks the daemon to wait.
     *
     * @param array<string, mixed> $params
     */
    public static function requestedWaitSeconds(string $method, array $params): float
    {
        $waitMs = isset(MethodTable::WAIT_PARAM[$method]) ? ($params[MethodTable::WAIT_PARAM[$method]] ?? 0) : 0;
        return is_int($waitMs) ? min(max(0, $waitMs), self::MAX_WAIT_MS) / 1000 : 0.0;
    }

    /**
     * Returns how long the request may wait for a daemon that starts.
     *
     * @param array<string, mixed> $params
     */
    public static function startSeconds(string $method, array $params): float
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
     * True when this request can leave a lock that is bound to the connection.
     *
     * @param array<string, mixed> $params
     */
    public static function mayBind(string $method, array $params): bool
    {
        return isset($params['token'])
            && ($method === 'session.open' || $method === 'session.regenerate' || ($params['bound'] ?? false) === true);
    }

    /**
     * True when the answer means that the token's session lock is free. A refused commit releases
     * it too. A commit without data that found no record does not.
     *
     * @param array<string, mixed> $params
     */
    public static function unbinds(string $method, array $params, mixed $answer): bool
    {
        return match ($method) {
            'session.release', 'session.destroy' => !$answer instanceof RequestFailed,
            'session.commit' => ($params['release'] ?? false) === true
                && ($answer instanceof RefusedException || (is_array($answer) && ($answer['released'] ?? false) === true)),
            'session.open' => $answer instanceof BusyException
                || (is_array($answer) && ($answer['locked'] ?? true) === false),
            default => false,
        };
    }
}
