<?php

// Prints a counter from the session. With ?add, it increments the counter first.

declare(strict_types=1);

session_start();
if (isset($_GET['add'])) {
    $_SESSION['count'] = ($_SESSION['count'] ?? 0) + 1;
}
echo $_SESSION['count'];
