<?php

// Adds a key of its own to an array in the session.

declare(strict_types=1);

session_start();
$own = bin2hex(random_bytes(8));
stay();
$_SESSION['own'][$own] = getmypid();
session_write_close();
answer(['own' => $own]);
