<?php

declare(strict_types=1);

namespace Coatcheck\Session;

use Coatcheck\InvalidArgumentException;

if (!\function_exists(__NAMESPACE__ . '\\register')) {
    /**
     * Registers coatcheck as the session save handler. Call it before session_start().
     *
     * If the extension is loaded, a silenced deprecation notice recommends its faster native
     * handler. The notice reaches error handlers and debug toolbars, but not the error log.
     *
     * @param array<string, mixed> $options see the package's README
     *
     * @throws InvalidArgumentException if an option is invalid
     */
    function register(array $options = []): Handler
    {
        if (\extension_loaded('coatcheck')) {
            @\trigger_error(
                'The coatcheck extension is loaded; use session.save_handler = coatcheck instead of '
                    . 'Coatcheck\Session\register().',
                E_USER_DEPRECATED,
            );
        }
        $handler = new Handler($options);
        // A shutdown function would write the session before destructors have changed it.
        \session_set_save_handler($handler, false);
        return $handler;
    }
}
