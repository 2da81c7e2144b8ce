<?php

/** Simulates another visitor. It opens no session, so only a saturated pool can delay it. */

declare(strict_types=1);

header('Content-Type: application/json');
header('Cache-Control: no-store');
echo '{}';
