<?php

/** A slow route that only reads the session. With ?fixed=1 it follows the report's suggestion. */

declare(strict_types=1);

namespace Coatcheck\Demo;

const WORK_US = 400_000;

session_start();
if (isset($_GET['fixed'])) {
    session_write_close();
}
usleep(WORK_US);

header('Content-Type: application/json');
echo json_encode(['visits' => $_SESSION['visits'] ?? 0, 'work_ms' => intdiv(WORK_US, 1000)], JSON_THROW_ON_ERROR);
