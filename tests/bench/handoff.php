<?php

/**
 * Repeatedly locks, holds and releases a session that other processes contend for.
 *
 *     php handoff.php SECONDS ID HOLD_US
 *
 * The holder stores a CLOCK_MONOTONIC timestamp in the session just before session_write_close().
 * If the next holder was already waiting by then, it records the time until its session_start()
 * returns. This handoff latency includes both the commit request and the grant response.
 *
 * Prints JSON with the handoff latencies, the numbers of increments and failed session_start()
 * calls, and the final counter.
 */

declare(strict_types=1);

[, $seconds, $id, $holdMicroseconds] = $argv;
$handoffs = [];
$increments = 0;
$failed = 0;
$deadline = hrtime(true) + (int) ((float) $seconds * 1e9);

while (($requested = hrtime(true)) < $deadline) {
    session_id($id);
    if (!session_start()) {
        $failed++;
        continue;
    }
    $granted = hrtime(true);
    if (($_SESSION['released'] ?? 0) > $requested) {
        $handoffs[] = $granted - $_SESSION['released'];
    }
    $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
    $increments++;
    usleep((int) $holdMicroseconds);
    $_SESSION['released'] = hrtime(true);
    session_write_close();
}

session_id($id);
session_start();
echo json_encode([
    'handoffs_ns' => $handoffs, 'increments' => $increments, 'failed' => $failed, 'counter' => $_SESSION['n'] ?? 0,
], JSON_THROW_ON_ERROR);
session_abort();
