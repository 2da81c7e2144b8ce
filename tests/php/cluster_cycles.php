<?php

/**
 * Runs locked cycles for a benchmark: session_start(), a change of 4 KiB, session_write_close().
 *
 * Each line of the input is a turn, as JSON: Handler, Socket, Session, and End in nanoseconds of
 * hrtime(). The answer is a line with the time of each cycle in nanoseconds.
 */

declare(strict_types=1);

/** Waits until the replica has the changes of this connection, as a host of a cluster does. */
function replicate(?Redis $redis): bool
{
    return $redis === null || $redis->wait(1, 5000) === 1;
}

$blob = base64_encode(random_bytes(3072));
$counts = [];
while (($line = fgets(STDIN)) !== false) {
    $turn = json_decode($line, flags: JSON_THROW_ON_ERROR);
    $path = "unix://$turn->Socket";
    $redis = null;
    if ($turn->Handler === 'redis') { // WAIT must use the connection of the session handler
        $path .= '?persistent=1&persistent_id=one';
        $redis = new Redis();
        $redis->pconnect($turn->Socket, 0, 0, 'one');
    }
    ini_set('session.save_handler', $turn->Handler);
    session_save_path($path);
    for ($times = []; ($began = hrtime(true)) < $turn->End;) {
        session_id($id = $turn->Session);
        $good = session_start() && replicate($redis) && ($_SESSION['n'] ?? 0) === ($counts[$id] ?? 0);
        $_SESSION['n'] = $counts[$id] = ($counts[$id] ?? 0) + 1;
        $_SESSION['blob'] = $blob;
        if (!$good || !session_write_close() || !replicate($redis)) {
            throw new RuntimeException("a cycle with $path failed");
        }
        $times[] = hrtime(true) - $began;
    }
    fwrite(STDOUT, json_encode($times) . "\n");
}
