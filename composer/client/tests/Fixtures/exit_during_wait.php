<?php

// Exits from a signal handler during a wait. Its shutdown function continues when stdin is closed.

declare(strict_types=1);

use Coatcheck\Client\Client;

require __DIR__ . '/../autoload.php';

[, $socket, $options, $name] = $argv;
ini_set('coatcheck.socket', $socket);
$client = Client::connect($socket, json_decode($options, true));
$held = $client->lock($name, bucket: 'held');
$held->acquire();
register_shutdown_function(static function () use ($held): void {
    fgets(STDIN);
    echo json_encode(['isHeld' => $held->isHeld(), 'hasAsyncSignals' => pcntl_async_signals()]);
});
pcntl_async_signals(true);
pcntl_signal(SIGUSR1, static fn () => exit(0));
$client->lock($name)->acquire(600);
