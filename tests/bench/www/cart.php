<?php

/**
 * Adds a key of its own to the session. ?hold_us=10000 keeps the session for 10 ms, and ?merge=1
 * takes no lock. Answers with the number of keys.
 */

declare(strict_types=1);

if (isset($_GET['merge'])) {
    ini_set('coatcheck.session_locking', 'merge');
    ini_set('coatcheck.merge_keys', '*');
}
if (!session_start()) {
    http_response_code(500);
    exit;
}
$_SESSION[bin2hex(random_bytes(8))] = 1;
usleep((int) $_GET['hold_us']);
if (!session_write_close()) {
    http_response_code(500);
    exit;
}
echo count($_SESSION);
