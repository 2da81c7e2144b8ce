<?php

declare(strict_types=1);

namespace Coatcheck\Session;

use Coatcheck\Client\Exception\CoatcheckException;

if (!\function_exists(__NAMESPACE__ . '\\register')) {
    /**
     * Stores $_SESSION in coatcheck from now on. Call it before session_start().
     *
     * If the extension is loaded, its own handler (session.save_handler = coatcheck) does the same
     * with less work. This function recommends it by a silenced deprecation. Error handlers and the
     * debug toolbars of frameworks show it, logs do not.
     *
     * @param array<string, mixed> $options socket, prefix, session_locking, lock_lease, lock_wait,
     *     lock_failure, connect_timeout_ms and timeout_ms, with the names, units and defaults of
     *     the extension's settings; also transport, persistent and codec, see
     *     Coatcheck\Client\Client::connect()
     *
     * @throws CoatcheckException when an option is invalid
     */
    function register(array $options = []): Handler
    {
        if (\extension_loaded('coatcheck')) {
            @\trigger_error(
                'The extension coatcheck is loaded: session.save_handler = coatcheck keeps sessions natively, which is the '
                    . 'better choice than Coatcheck\Session\register().',
                E_USER_DEPRECATED,
            );
        }
        $handler = new Handler($options);
        \session_set_save_handler($handler, true);
        ActiveHandler::set($handler);
        return $handler;
    }
}
