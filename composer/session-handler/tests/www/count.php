<?php

declare(strict_types=1);

require __DIR__ . '/support.php';

session_start();
$n = $_SESSION['n'] ?? 0;
usleep(5_000); // widens the race window
$_SESSION['n'] = $n + 1;
