<?php

// Increments a counter in the session and prints it.

declare(strict_types=1);

if (isset($_GET['cwd'])) {
    chdir($_GET['cwd']);
}
if (isset($_GET['save_path'])) {
    session_save_path($_GET['save_path']);
}
session_start();
if (isset($_GET['label'])) {
    $_SESSION['label'] = $_GET['label'];
}
$_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
session_write_close();
echo json_encode(['n' => $_SESSION['n']]), "\n";
