<?php

/**
 * Included by every script. Registers the handler with the test's options.
 */

declare(strict_types=1);

require __DIR__ . '/../autoload.php';

ob_start();
if (ini_get('session.save_handler') !== 'coatcheck') {
    $handler = Coatcheck\Session\register(json_decode((string) getenv('OPTIONS'), true));
}

/**
 * Prints a line and flushes it, so that the test can wait for it.
 */
function print_and_flush(string $text): void
{
    echo $text, "\n";
    while (ob_get_level() > 0) {
        ob_end_flush();
    }
    flush();
}

/**
 * Blocks until the test creates the barrier file.
 */
function await_barrier(): void
{
    $deadline = microtime(true) + 20;
    while (!file_exists($_GET['barrier']) && microtime(true) < $deadline) {
        usleep(2_000);
        clearstatcache();
    }
}
