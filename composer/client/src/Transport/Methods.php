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
    /**
     * The methods that can be sent twice without harm.
     *
     * - Reads change nothing.
     * - session.open and lock.acquire carry their token. The second request gets the grant of the
     *   first.
     * - session.commit carries token and fence. If the first request succeeded, the second writes
     *   the same bytes again. If another request got the lock in between, the second is refused and
     *   nothing is lost.
     * - session.release, session.destroy and session.regenerate lead to the same state twice.
     * - lock.renew and kv.expire set the same lease again.
     *
     * All others are sent once. A repeated kv.set could undo another client's write, and the second
     * answer to a lock.release would be wrong.
     */
    private const RESENDABLE = [
        'session.open' => true, 'session.commit' => true, 'session.release' => true, 'session.exists' => true,
        'session.regenerate' => true,
        'session.destroy' => true, 'kv.get' => true, 'kv.mget' => true, 'kv.exists' => true, 'kv.ttl' => true,
        'kv.strlen' => true, 'kv.scan' => true, 'kv.wait' => true, 'kv.expire' => true, 'kv.persist' => true,
        'session.is_locked' => true,
        'lock.acquire' => true, 'lock.renew' => true, 'lock.info' => true, 'lock.list' => true,
        'server.ping' => true, 'server.status' => true, 'server.locks' => true, 'server.sessions' => true,
    ];

    private const WAITS = ['session.open' => 'wait_ms', 'lock.acquire' => 'wait_ms', 'kv.wait' => 'timeout_ms'];

    private const MAX_WAIT_MS = 24 * 3600 * 1000;

    /**
     * How long a session request waits for a daemon that starts. This is the default of lock_wait.
     */
    private const SESSION_START_SECONDS = 30.0;

    public static function isResendable(string $method): bool
    {
        return isset(self::RESENDABLE[$method]);
    }

    /**
     * Returns how long the request itself asks the daemon to wait.
     *
     * @param array<string, mixed> $params
     */
    public static function requestedWaitSeconds(string $method, array $params): float
    {
        $waitMs = isset(self::WAITS[$method]) ? ($params[self::WAITS[$method]] ?? 0) : 0;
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
        return in_array($method, ['lock.release', 'session.release', 'session.commit', 'server.end_request'], true);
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
