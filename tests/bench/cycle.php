<?php

/**
 * Measures sequential cycles of a 4 KiB session.
 *
 *     php cycle.php SECONDS PREFIX ACCESS PACE
 *
 * PREFIX is the session ID prefix. ACCESS is write, unchanged or read_and_close. PACE is the idle time
 * before each cycle and the work after session_start(), in microseconds. Prints JSON with the time that
 * each cycle spent in session calls, and the number of cycles that did not read the previous write.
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

function work(int $microseconds): void
{
    for ($end = hrtime(true) + 1000 * $microseconds; hrtime(true) < $end;) {
        continue;
    }
}

[, $seconds, $prefix, $access, $pace] = $argv;
$blobs = generateBlobs();
$writes = array_fill(0, SESSIONS, 0);
$latencies = [];
$mismatches = 0;
$deadline = hrtime(true) + (int) ((float) $seconds * 1e9);

for ($i = 0; hrtime(true) < $deadline || $i <= WARM_UP; $i++) {
    $session = $i % SESSIONS;
    $cycle = $i < SESSIONS ? 'write' : $access;
    if ($pace > 0) {
        usleep((int) $pace);
    }
    session_id($prefix . $session);
    $start = hrtime(true);
    $isStarted = session_start(['read_and_close' => $cycle === 'read_and_close']);
    $elapsed = hrtime(true) - $start;

    $mismatches += $isStarted && ($_SESSION['n'] ?? 0) === $writes[$session] ? 0 : 1;
    if ($cycle === 'write') {
        $_SESSION['n'] = ++$writes[$session];
        $_SESSION['blob'] = $blobs[$i % count($blobs)];
    }
    work((int) $pace);

    $start = hrtime(true);
    session_write_close();
    if ($i >= WARM_UP) {
        $latencies[] = $elapsed + hrtime(true) - $start;
    }
}

echo json_encode(['latencies_ns' => $latencies, 'mismatches' => $mismatches], JSON_THROW_ON_ERROR);
