<?php

/**
 * Increments a session counter and prints it. ?hold_us=N holds the session for N microseconds.
 * ?access=unchanged and ?access=read_and_close only read the counter. As on most sites, PHP closes the
 * session at the end of the request.
 */

declare(strict_types=1);

$access = $_GET['access'] ?? 'write';
if (!session_start(['read_and_close' => $access === 'read_and_close'])) {
    http_response_code(500);
    exit;
}
if ($access === 'write') {
    $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
}
if (isset($_GET['hold_us'])) {
    usleep((int) $_GET['hold_us']);
}
echo $_SESSION['n'];
