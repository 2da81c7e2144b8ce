<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Describes the PHP process, and wraps functions that shared hosts list in disable_functions.
 *
 * @internal
 */
final class Process
{
    /**
     * Returns the process ID, which tells a forked child from its parent. It is 0 on a host that
     * hides it, and such a host does not allow pcntl_fork() either.
     */
    public static function id(): int
    {
        return match (true) {
            function_exists('getmypid') => (int) getmypid(),
            function_exists('posix_getpid') => posix_getpid(),
            default => 0,
        };
    }

    /** Reports whether PHP runs from the command line. The embed SAPI does not count, because web servers use it. */
    public static function isCli(): bool
    {
        return PHP_SAPI === 'cli' || PHP_SAPI === 'phpdbg';
    }

    /**
     * Unlike the @ operator, hides warnings from the application's error handler, which may throw.
     *
     * @template T
     * @param \Closure(): T $operation must not yield, because coroutines share the error handler
     * @return T
     */
    public static function suppressWarnings(\Closure $operation): mixed
    {
        set_error_handler(static fn (): bool => true);
        try {
            return $operation();
        } finally {
            restore_error_handler();
        }
    }

    /** Writes to PHP's error log, if the host allows it, without calling the application's error handler. */
    public static function logError(string $message): void
    {
        if (function_exists('error_log')) {
            error_log($message);
        }
    }
}
