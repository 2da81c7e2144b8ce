<?php

// Prepended to every script. Defines shared helpers and applies INI overrides from the query
// string, such as ?ini[session.use_strict_mode]=1.

declare(strict_types=1);

foreach ($_GET['ini'] ?? [] as $name => $value) {
    if (ini_set($name, $value) === false) {
        throw new RuntimeException("Failed to set INI option $name");
    }
}

/** Prints the result as one line of JSON. */
function respond(array $fields): void
{
    echo json_encode($fields, JSON_THROW_ON_ERROR), "\n";
}

/** Writes the worker's PID to ?pid_file, if given. */
function write_pid_file(): void
{
    if (isset($_GET['pid_file'])) {
        file_put_contents($_GET['pid_file'], getmypid() . "\n");
    }
}

/**
 * Writes the PID file, sleeps for ?hold_ms, and then blocks until ?resume_file exists or test
 * cleanup has removed its directory.
 */
function pause(): void
{
    write_pid_file();
    usleep((int) ($_GET['hold_ms'] ?? 0) * 1000);
    $resumeFile = $_GET['resume_file'] ?? null;
    while ($resumeFile !== null && !file_exists($resumeFile) && is_dir(dirname($resumeFile))) {
        usleep(1000);
        clearstatcache();
    }
}

/** Increments the session's counter and returns the new value. */
function increment_counter(): int
{
    return $_SESSION['n'] = ($_SESSION['n'] ?? 0) + 1;
}
