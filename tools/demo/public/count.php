<?php

/** Increments a counter in the session, and says which web host did. counter.js calls it. */

declare(strict_types=1);

namespace Coatcheck\Demo;

if ($_SERVER['REQUEST_METHOD'] !== 'POST') {
    header('Allow: POST');
    http_response_code(405);
    exit("Method not allowed: use POST.\n");
}

// In the visitor's main session, waiting for the other scenarios would look like a failover.
if (!session_start(['name' => 'coatcheck_demo_counter'])) {
    http_response_code(503);
    exit("failed to start the session\n");
}
$counter = (int) ($_GET['counter'] ?? 0);
$count = ($_SESSION['counts'][$counter] ?? 0) + 1;
$_SESSION['counts'][$counter] = $count;
session_write_close();
if (coatcheck_session_last_error() !== null) {
    http_response_code(503);
    exit("failed to write the session\n");
}

header('Content-Type: application/json');
echo json_encode(['count' => $count, 'host' => getenv('COATCHECK_DEMO_HOST')], JSON_THROW_ON_ERROR);
