<?php

/**
 * Adds a unique key to the session and prints the number of keys. ?hold_us=N holds the session for
 * N microseconds, and ?merge=1 uses merge mode instead of locking.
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
// Without the prefix, a key of only digits would become an integer, which PHP does not save.
$_SESSION['item_' . bin2hex(random_bytes(8))] = 1;
usleep((int) $_GET['hold_us']);
if (!session_write_close()) {
    http_response_code(500);
    exit;
}
echo count($_SESSION);
