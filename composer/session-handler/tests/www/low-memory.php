<?php

/**
 * Reads the session and stores ?bytes in it, with only ?free bytes left under memory_limit.
 */

declare(strict_types=1);

require __DIR__ . '/support.php';

ini_set('memory_limit', '16M');
$ballast = [];
while (memory_get_usage() < (16 << 20) - (int) $_GET['free']) {
    $ballast[] = str_repeat('x', 4000);
}
session_start();
echo 'read ', strlen($_SESSION['data'] ?? ''), "\n";
$_SESSION['data'] = str_repeat('x', (int) $_GET['bytes']);
$_SESSION['requests'] = ($_SESSION['requests'] ?? 0) + 1;
var_dump(session_write_close());
