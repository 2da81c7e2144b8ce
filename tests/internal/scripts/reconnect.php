<?php

// Runs the comma-separated ?steps with the pure PHP client. It reports the outcome of each, and
// whether it waited for the daemon. Any warning from PHP itself fails the request.

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Client;
use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\Migration\TrialTransport;
use Coatcheck\ConnectionException;

use function Coatcheck\Session\register;

/** Replaces the function with which the client sleeps between attempts to connect. */
function usleep(int $microseconds): void
{
    $GLOBALS['hasWaited'] = true;
    touch($_GET['files'] . '/waiting');
    \usleep($microseconds);
}

function pause_until_unlinked(string $path): void
{
    file_put_contents($path, ''); // touch() would fail if the file were unlinked before it has set the time
    while (file_exists($path)) {
        \usleep(1000);
        clearstatcache();
    }
}

require $_GET['packages'] . '/tests/compat/packages/bootstrap.php';

// Like many an application's handler, this one ignores the @ operator.
set_error_handler(static fn (int $level, string $message) => throw new \ErrorException($message), E_WARNING | E_NOTICE);

$socket = Client::getDefaultSocket();
$options = new ConnectOptions($socket);
$outcomes = [];
register();
foreach (explode(',', $_GET['steps']) as $step) {
    $hasWaited = false;
    try {
        match ($step) {
            'start' => session_start(),
            'increment' => increment_counter(),
            'close' => session_write_close(),
            'pause' => pause_until_unlinked($_GET['files'] . '/paused'),
            'client' => Client::connect()->call('server.ping'),
            'connection' => (new Connection($options, new Liveness()))->open(), // as for another coroutine
            'trial' => (new TrialTransport($socket))->call('server.ping'),
        };
        $outcome = 'ok';
    } catch (ConnectionException) {
        $outcome = 'failed';
    }
    $outcomes[] = $hasWaited ? "waited+$outcome" : $outcome;
}
respond(['outcomes' => implode(',', $outcomes), 'n' => $_SESSION['n'] ?? 0]);
