<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Wraps functions that shared hosts list in disable_functions.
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

    /** Writes to PHP's error log, if the host allows it, without calling the application's error handler. */
    public static function logError(string $message): void
    {
        if (function_exists('error_log')) {
            error_log($message);
        }
    }
}
