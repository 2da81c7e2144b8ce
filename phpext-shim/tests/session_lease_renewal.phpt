--TEST--
The daemon renews the lease of a slow request
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();

$worker = new Worker(
    'start_session("slow"); send_line("held"); pause(); $_SESSION["n"] = 1;',
    ['coatcheck.lock_lease' => SHORT_TIMEOUT_MS / 1000]
);
$worker->readLine();
$heldMs = fn () => coatcheck_call('server.locks')[0]['holders'][0]['held_ms'] ?? exit("lock lost\n");
wait_until(fn () => $heldMs() > 2 * SHORT_TIMEOUT_MS, 'two lease periods to pass');
$worker->resume();
var_dump($worker->wait(), read_session($daemon->socket, 'slow'));
?>
--EXPECT--
string(0) ""
string(6) "n|i:1;"
