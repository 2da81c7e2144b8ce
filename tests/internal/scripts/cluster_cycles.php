<?php

/**
 * Benchmarks locked cycles: session_start(), an update of 4 KiB, session_write_close().
 *
 * Each input line is a JSON target with Handler, Socket, Session and End (an hrtime() deadline).
 * If it has Keys, a cycle reads those with one mget instead. With ReadAndClose, it only reads the
 * session, and with IsView, it closes it unchanged. Locks and WaitsForReplica configure phpredis.
 * Each output line is a JSON array of cycle latencies in nanoseconds.
 */

declare(strict_types=1);

/** Waits for the replica to acknowledge this connection's writes, like a quorum write. */
function replicate(object $target, ?Redis $redis): bool
{
    return !$target->WaitsForReplica || $redis->wait(1, 5000) === 1;
}

/** Returns the latencies of reading the target's keys until its deadline. */
function measureMget(object $target, ?Redis $redis): array
{
    for ($latencies = []; ($start = hrtime(true)) < $target->End;) {
        $values = $redis?->mget($target->Keys) ?? coatcheck_kv_mget($target->Keys);
        $latencies[] = hrtime(true) - $start;
        if (count(array_filter($values)) !== count($target->Keys)) {
            throw new RuntimeException("an mget from $target->Socket missed keys");
        }
    }
    return $latencies;
}

/** Returns the latencies of read_and_close until the target's deadline. */
function measureReads(object $target, ?Redis $redis, int $count): array
{
    for ($latencies = []; ($start = hrtime(true)) < $target->End;) {
        session_id($target->Session);
        if (!session_start(['read_and_close' => true]) || !replicate($target, $redis) || $_SESSION['n'] !== $count) {
            throw new RuntimeException("a read from $target->Socket failed");
        }
        $latencies[] = hrtime(true) - $start;
    }
    return $latencies;
}

/** Returns the latencies of pages that change nothing. Back to back, each would wait for the last one's release. */
function measureViews(object $target, ?Redis $redis, int $count): array
{
    for ($latencies = []; ($start = hrtime(true)) < $target->End; usleep(20_000)) {
        session_id($target->Session);
        if (!session_start() || !replicate($target, $redis) || $_SESSION['n'] !== $count || !session_write_close()) {
            throw new RuntimeException("a view from $target->Socket failed");
        }
        $latencies[] = hrtime(true) - $start;
    }
    return $latencies;
}

/** Checks with the server that session_start() takes a lock, or none if phpredis is not to lock. */
function checkLocking(object $target, ?Redis $redis): void
{
    session_id($target->Session);
    session_start();
    $isAsConfigured = $redis === null
        ? coatcheck_session_info()['locked']
        : (bool) $redis->exists("PHPREDIS_SESSION:{$target->Session}_LOCK") === $target->Locks;
    session_abort();
    if (!$isAsConfigured) {
        throw new RuntimeException("$target->Socket does not lock sessions as configured");
    }
}

$blob = base64_encode(random_bytes(3072));
$counts = [];
while (($line = fgets(STDIN)) !== false) {
    $target = json_decode($line, flags: JSON_THROW_ON_ERROR);
    [$host, $port] = explode(':', $target->Socket) + [1 => 0];
    $path = ($port === 0 ? 'unix://' : 'tcp://') . $target->Socket;
    $redis = null;
    if ($target->Handler === 'redis') { // WAIT must use the connection of the session handler
        $path .= '?persistent=1&persistent_id=one';
        ini_set('redis.session.locking_enabled', $target->Locks ? '1' : '0');
        $redis = new Redis();
        $redis->pconnect($host, (int) $port, 0, 'one');
    }
    if ($target->Keys !== null) {
        if ($redis === null) {
            ini_set('coatcheck.socket', $target->Socket);
        }
        fwrite(STDOUT, json_encode(measureMget($target, $redis)) . "\n");
        continue;
    }
    ini_set('session.save_handler', $target->Handler);
    session_save_path($path);
    if ($target->ReadAndClose || $target->IsView) {
        $measure = $target->IsView ? measureViews(...) : measureReads(...);
        fwrite(STDOUT, json_encode($measure($target, $redis, $counts[$target->Session])) . "\n");
        continue;
    }
    if (!isset($counts[$target->Session])) {
        checkLocking($target, $redis);
    }
    // The first cycle creates the session, even if starting PHP has taken until the deadline.
    for ($latencies = []; ($start = hrtime(true)) < $target->End || $latencies === [];) {
        session_id($id = $target->Session);
        $ok = session_start() && replicate($target, $redis) && ($_SESSION['n'] ?? 0) === ($counts[$id] ?? 0);
        $_SESSION['n'] = $counts[$id] = ($counts[$id] ?? 0) + 1;
        $_SESSION['blob'] = $blob;
        if (!$ok || !session_write_close() || !replicate($target, $redis)) {
            throw new RuntimeException("a cycle with $path failed");
        }
        $latencies[] = hrtime(true) - $start;
    }
    fwrite(STDOUT, json_encode($latencies) . "\n");
}
