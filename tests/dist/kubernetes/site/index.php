<?php

/**
 * Increments a counter in the session, and prints it once it is saved. With ?hold, it first waits
 * for /tmp/release.
 */

declare(strict_types=1);

set_error_handler(static fn (int $level, string $message) => error_reporting() & $level ? throw new ErrorException($message) : true);
try {
    session_start();
    while (isset($_GET['hold']) && !@unlink('/tmp/release')) {
        touch('/tmp/held');
        usleep(20_000);
    }
    $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
    session_write_close();
    echo $_SESSION['n'];
} catch (Throwable $exception) {
    http_response_code(500);
    echo $exception->getMessage();
}
