<?php

declare(strict_types=1);

namespace Coatcheck\Session;

use Coatcheck\Client\Migration\DualWriteHandler;
use Coatcheck\Client\Migration\Stage;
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
     * @throws \LogicException if the pool enforces another handler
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
        $isAccepted = \session_set_save_handler($handler, false);
        // PHP warns if it rejects the handler, as it does after output, but not if it ignores it.
        if ($isAccepted && \ini_get('session.save_handler') !== 'user') {
            throw new \LogicException('coatcheck: PHP has ignored the session handler; '
                . 'set session.save_handler with php_value, not php_admin_value');
        }
        return $handler;
    }

    /**
     * Registers a save handler that writes both the site's old store and coatcheck. Call it before
     * session_start(), and leave session.save_handler and session.save_path as they are. Unlike
     * session_set_save_handler(), it registers no shutdown function; see session_register_shutdown().
     *
     * @param Stage|string $stage "trial" and "shadow" read the old store, and "live" reads coatcheck
     * @param array<string, mixed> $options as for register(). "prefix" is required, unless coatcheck.prefix is set
     * @param \SessionHandlerInterface|null $old the site's own handler, which is required and must be
     *     written in PHP. For a built-in one, use the extension's coatcheck_migration
     * @return Handler coatcheck's handler, for userSessions() and lastError()
     *
     * @throws InvalidArgumentException if the stage or an option is invalid, the prefix is missing, or the
     *     old handler cannot be wrapped
     * @throws \LogicException if PHP does not accept the handler
     */
    function migrate(Stage|string $stage, array $options = [], ?\SessionHandlerInterface $old = null): Handler
    {
        $stage = Stage::parse($stage);
        if (\session_status() === PHP_SESSION_ACTIVE) {
            throw new \LogicException('coatcheck: the session has already started; call migrate() before '
                . 'session_start(), and turn session.auto_start off');
        }
        $old = OldHandler::validate($old);
        $coatcheck = new Handler($options, $stage);
        if ((new Settings($options))->session->prefix === '') {
            throw new InvalidArgumentException('migrate() requires the option "prefix"; set it to a name that only this '
                . "site uses, so that sites do not accept each other's cookies");
        }
        $isSavePathAddress = OldHandler::isSavePathAddress();
        // As in register(), there is no shutdown function.
        $isAccepted = \session_set_save_handler(new DualWriteHandler($stage, $old, $coatcheck, $isSavePathAddress), false);
        if (!$isAccepted || \ini_get('session.save_handler') !== 'user') {
            throw new \LogicException('coatcheck: PHP has ignored the session handler; call migrate() before any '
                . 'output, and set session.save_handler with php_value, not php_admin_value');
        }
        return $coatcheck;
    }
}
