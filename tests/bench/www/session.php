<?php

/**
 * Increments a session counter and prints it. ?hold_us=N holds the session for N microseconds.
 */

declare(strict_types=1);

if (!session_start()) {
    http_response_code(500);
    exit;
}
$n = $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
if (isset($_GET['hold_us'])) {
    usleep((int) $_GET['hold_us']);
}
if (!session_write_close()) {
    http_response_code(500);
    exit;
}
echo $n;
