<?php

// Runs one request of the chaos test. It publishes its current stage in a file named after its PID,
// so that the test can target faults.

declare(strict_types=1);

function set_stage(string $stage): void
{
    file_put_contents($_GET['stages'] . '/' . getmypid(), $stage);
}

/** Increments the counter and reports it after the write. */
function increment_and_close(): void
{
    set_stage('acquiring');
    $started = session_start();
    set_stage('locked');
    $n = $started ? increment_counter() : null;
    pause();
    set_stage('committing');
    $closed = session_write_close();
    set_stage('idle');
    respond(['n' => $n, 'started' => $started, 'closed' => $closed]);
}

function increment_and_abort(): void
{
    set_stage('acquiring');
    $started = session_start();
    set_stage('locked');
    increment_counter();
    pause();
    respond(['started' => $started, 'closed' => session_abort()]);
    set_stage('idle');
}

/** Leaves a bound lock and an unchanged session for request shutdown to release. */
function exit_without_closing(): never
{
    set_stage('acquiring');
    coatcheck_call('lock.acquire', [
        'name' => 'forgotten', 'token' => bin2hex(random_bytes(16)), 'bound' => true, 'wait_ms' => 25_000,
    ], 30_000);
    $started = session_start();
    set_stage('locked');
    pause();
    respond(['started' => $started, 'closed' => true]);
    set_stage('committing');
    exit;
}

match ($_GET['do']) {
    'count' => increment_and_close(),
    'abort' => increment_and_abort(),
    'exit' => exit_without_closing(),
};
