<?php

// Adds a unique key to an array in the session.

declare(strict_types=1);

session_start();
$key = bin2hex(random_bytes(8));
pause();
$_SESSION['keys'][$key] = getmypid();
session_write_close();
respond(['key' => $key]);
