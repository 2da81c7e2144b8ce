<?php

declare(strict_types=1);

require __DIR__ . '/support.php';

session_start(['read_and_close' => true]);
echo json_encode($_SESSION);
