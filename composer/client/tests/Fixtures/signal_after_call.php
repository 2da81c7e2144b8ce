<?php

// Delivers signals right after chosen calls of the stream transport. The functions below replace
// PHP's own for that namespace, which only works in a process that has not used it yet.

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Client;

require __DIR__ . '/../autoload.php';

function fread($stream, int $length): string|false
{
    $bytes = \fread($stream, $length);
    raiseIfNext('read');
    return $bytes;
}

function fwrite($stream, string $bytes): int|false
{
    $written = \fwrite($stream, $bytes);
    raiseIfNext('write');
    return $written;
}

function pcntl_async_signals(?bool $enable = null): bool
{
    $wasEnabled = \pcntl_async_signals($enable);
    if ($enable === false && raiseIfNext('disable')) {
        pcntl_signal_dispatch(); // as PHP does for a signal that arrived just before the call
    }
    return $wasEnabled;
}

function raiseIfNext(string $call): bool
{
    global $pendingSignals;
    if (array_key_first($pendingSignals) !== $call) {
        return false;
    }
    return posix_kill(getmypid(), array_shift($pendingSignals));
}

$pendingSignals = [];
[, $socket, $signalsByCall] = $argv;
$client = Client::connect($socket, ['transport' => 'stream']);
$client->ping();
pcntl_async_signals(true);
pcntl_signal(SIGUSR1, static fn () => throw new \DomainException());
pcntl_signal(SIGUSR2, static fn () => $client->ping());
// The second round shows whether the first has left a wrong count of outstanding responses.
for ($round = 1; $round <= 2; $round++) {
    $pendingSignals = json_decode($signalsByCall, true);
    try {
        $client->ping();
    } catch (\DomainException) {
        echo json_encode(['pending' => $pendingSignals, 'ping' => $client->ping(), 'isAsync' => pcntl_async_signals()]), "\n";
    }
}
