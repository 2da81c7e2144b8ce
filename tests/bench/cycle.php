<?php

/**
 * Measures sequential session cycles: session_start(), a 4 KiB update, session_write_close().
 *
 *     php cycle.php SECONDS PREFIX
 *
 * PREFIX is the session ID prefix. Prints JSON with the latency of each cycle and the number of
 * cycles that did not read the previous write.
 */

declare(strict_types=1);

const SESSIONS = 64;
const WARM_UP = 2 * SESSIONS;

/** @return list<string> random 4 KiB strings */
function generateBlobs(): array
{
    $blobs = [];
    for ($i = 0; $i < 16; $i++) {
        $blobs[] = base64_encode(random_bytes(3072));
    }
    return $blobs;
}

[, $seconds, $prefix] = $argv;
$blobs = generateBlobs();
$latencies = [];
$mismatches = 0;
$deadline = hrtime(true) + (int) ((float) $seconds * 1e9);

for ($i = 0; ($start = hrtime(true)) < $deadline || $i <= WARM_UP; $i++) {
    session_id($prefix . $i % SESSIONS);
    $counter = session_start() ? $_SESSION['n'] ?? 0 : -1;
    $_SESSION['n'] = $counter + 1;
    $_SESSION['blob'] = $blobs[$i % count($blobs)];
    session_write_close();
    if ($i >= WARM_UP) {
        $latencies[] = hrtime(true) - $start;
    }
    $mismatches += $counter === intdiv($i, SESSIONS) ? 0 : 1;
}

echo json_encode(['latencies_ns' => $latencies, 'mismatches' => $mismatches], JSON_THROW_ON_ERROR);
