<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Inspects the current PHP request and its call stack.
 *
 * @internal
 */
final class RequestContext
{
    private const MAX_LENGTH = 255;

    /**
     * The last session that this request created. Reopening it must not protect it from eviction.
     */
    public static ?string $createdSessionId = null;

    /** Whether this request has read a session that it did not create. */
    public static bool $hasReadSession = false;

    /** Must be called between the requests of a long-running worker. */
    public static function resetSessionHistory(): void
    {
        self::$createdSessionId = null;
        self::$hasReadSession = false;
    }

    /**
     * Returns the script name that identifies a lock holder to other clients. It excludes the URL,
     * because paths and query strings can contain secrets.
     */
    public static function scriptName(?string $override = null): string
    {
        $script = $override ?? $_SERVER['SCRIPT_FILENAME'] ?? '';
        return is_string($script) ? substr($script, 0, self::MAX_LENGTH) : '';
    }

    /** PHP does not tell session handlers about session_start(['read_and_close' => true]). */
    public static function isReadAndClose(): bool
    {
        foreach (debug_backtrace() as $call) {
            if ($call['function'] === 'session_start') {
                return (bool) ($call['args'][0]['read_and_close'] ?? false);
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
        $calls = debug_backtrace(DEBUG_BACKTRACE_IGNORE_ARGS);
        $outermost = end($calls);
        return $outermost['function'] === 'destroy' && !isset($outermost['file']);
    }
}
