<?php

// Detects concurrent holders of a session by exclusively creating a marker file.

declare(strict_types=1);

session_start();
$marker = @fopen($_GET['marker'], 'x');
usleep(random_int(1000, 5000));
if ($marker) {
    unlink($_GET['marker']);
}
$n = increment_counter();
session_write_close();
respond(['exclusive' => $marker !== false, 'n' => $n]);
