<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * The running PHP script.
 *
 * @internal
 */
final class Script
{
    private const MAX_LENGTH = 255;

    /**
     * Returns what other clients see of a request that holds a lock: the script file. No part
     * of the URL is included, because paths and queries can contain secrets.
     */
    public static function name(?string $given = null): string
    {
        $script = $given ?? $_SERVER['SCRIPT_FILENAME'] ?? '';
        return is_string($script) ? substr($script, 0, self::MAX_LENGTH) : '';
    }

    /** True while session_regenerate_id() is running. */
    public static function isRegeneratingId(): bool
    {
        $functions = array_column(debug_backtrace(DEBUG_BACKTRACE_IGNORE_ARGS), 'function');
        return in_array('session_regenerate_id', $functions, true);
    }

    /** PHP does not tell session handlers about session_start(['read_and_close' => true]). */
    public static function onlyReadsItsSession(): bool
    {
        foreach (debug_backtrace() as $call) {
            if ($call['function'] === 'session_start') {
                return (bool) ($call['args'][0]['read_and_close'] ?? false);
            }
        }
        return false;
    }

    /**
     * Tells a session handler's destroy() whether a fatal error has interrupted the decoding of the
     * session. In that case PHP itself destroys the session, and no function of the script is
     * running. This is never a logout.
     */
    public static function wasCutOff(): bool
    {
        $calls = debug_backtrace(DEBUG_BACKTRACE_IGNORE_ARGS);
        $outermost = end($calls);
        return $outermost['function'] === 'destroy' && !isset($outermost['file']);
    }
}
