<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\BusyException;
use Coatcheck\Client\Transport\Deadline;

/**
 * Inspects the current PHP request and its call stack.
 *
 * @internal
 */
final class RequestContext
{
    /** The key of $_SERVER in which a framework, the application or the web server names the route. */
    public const ROUTE_VARIABLE = 'COATCHECK_ROUTE';

    private const MAX_ROUTE_BYTES = 255;

    /** Limits the memory of a worker that never collects its waits. */
    private const MAX_WAITS = 100;

    private const LOG_INTERVAL_SECONDS = 10;

    /** "laravel" or "symfony", which selects the advice of the contention report. */
    public static string $framework = '';

    /**
     * The arguments of each LockWait. Loading that class could fail the request that has waited, if
     * the process is out of file descriptors.
     *
     * @var list<array{?string, float, string, string}>
     */
    private static array $waits = [];

    /**
     * The last session that this request created. Reopening it must not protect it from eviction.
     */
    public static ?string $createdSessionId = null;

    /** Whether this request has read a session that it did not create. */
    public static bool $hasReadSession = false;

    /** @var array<string, Deadline> by the kind of message */
    private static array $silentUntil = [];

    /** Must be called between the requests of a long-running worker. */
    public static function reset(): void
    {
        self::$createdSessionId = null;
        self::$hasReadSession = false;
        self::$waits = [];
        self::$silentUntil = [];
        unset($_SERVER[self::ROUTE_VARIABLE]);
    }

    /**
     * Returns true for this request's first message of a kind, and then once in ten seconds. Without
     * error_log, messages share nginx's buffer of 4 KiB with the headers, and cause a 502 if they fill it.
     *
     * @param 'secondary failure'|'missing session'|'lock timeout' $kind
     */
    public static function claimLogLine(string $kind): bool
    {
        if (isset(self::$silentUntil[$kind]) && !self::$silentUntil[$kind]->hasExpired()) {
            return false;
        }
        self::$silentUntil[$kind] = Deadline::in(self::LOG_INTERVAL_SECONDS);
        return true;
    }

    /**
     * Returns the parameters that identify this request to other clients. They exclude the URL,
     * because paths and query strings can contain secrets.
     *
     * @return array{route: string, framework: string}
     */
    public static function describe(?string $route): array
    {
        $route ??= $_SERVER[self::ROUTE_VARIABLE] ?? $_SERVER['SCRIPT_FILENAME'] ?? '';
        /** @psalm-suppress RedundantCondition, TypeDoesNotContainType applications write to $_SERVER */
        return ['route' => is_string($route) ? substr($route, 0, self::MAX_ROUTE_BYTES) : '', 'framework' => self::$framework];
    }

    /**
     * Sends a request that may wait for a lock, and remembers the wait.
     *
     * @param string|null $lock the name of the lock, or null for a session
     * @param array<string, mixed> $params
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public static function callAndRecordWait(ClientInterface $client, string $method, array $params, ?string $lock): mixed
    {
        try {
            return $outcome = $client->call($method, $params);
        } catch (BusyException $e) {
            $outcome = $e->getDetails();
            throw $e;
        } finally {
            if (isset($outcome['blocked_by']) && count(self::$waits) < self::MAX_WAITS) {
                self::$waits[] = [$lock, $outcome['waited_ms'] / 1000, $params['route'] ?? '', $outcome['blocked_by']];
            }
        }
    }

    /** @return list<LockWait> the waits of this request since the previous call */
    public static function takeWaits(): array
    {
        $waits = array_map(static fn (array $wait) => new LockWait(...$wait), self::$waits);
        self::$waits = [];
        return $waits;
    }

    /** Reports whether PHP is calling a handler to load $_SESSION, as opposed to the application calling it. */
    public static function isStartingSession(): bool
    {
        $calls = function_exists('debug_backtrace') ? debug_backtrace(DEBUG_BACKTRACE_IGNORE_ARGS) : [];
        return array_intersect(['session_start', 'session_regenerate_id', 'session_reset'], array_column($calls, 'function')) !== [];
    }

    /** PHP does not tell session handlers about session_start(['read_and_close' => true]). */
    public static function isReadAndClose(): bool
    {
        foreach (function_exists('debug_backtrace') ? debug_backtrace() : [] as $call) {
            if ($call['function'] === 'session_start' && !isset($call['class'])) {
                return (int) ($call['args'][0]['read_and_close'] ?? 0) !== 0; // as PHP converts it
            }
        }
        return false;
    }

    /**
     * Reports whether PHP is calling the handler's destroy() because a fatal error interrupted
     * session decoding. No userland frame is on the stack in that case, and it is not a logout.
     */
    public static function isDecodingAborted(): bool
    {
        if (!function_exists('debug_backtrace')) {
            return false; // the session is destroyed, as with the files handler
        }
        $calls = debug_backtrace(DEBUG_BACKTRACE_IGNORE_ARGS);
        $outermost = end($calls);
        $isHandler = is_a($outermost['class'] ?? '', \SessionHandlerInterface::class, true);
        $isCalledByPhp = $isHandler && $outermost['function'] === 'destroy' && !isset($outermost['file']);
        return $isCalledByPhp && !in_array('session_destroy', array_column($calls, 'function'), true);
    }
}
