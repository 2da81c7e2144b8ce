--TEST--
With a hung daemon, the first read times out and later ones fail fast until it recovers
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
start_session('hang');
$_SESSION['n'] = 1;
session_write_close();

ini_set('coatcheck.timeout_ms', '1000');
$daemon->suspend();
$waited = 0;
echo check_no_timeout(function () use (&$waited) {
    $waited = measure_ms(fn () => var_dump(start_session('hang')));
}), "\n";
echo $waited < 999 ? "too early\n" : "waited\n"; // deadlines have millisecond resolution
$elapsed = median_of_five(fn () => measure_ms(fn () => @start_session('hang')));
echo $elapsed < 500 ? "failed fast\n" : "took $elapsed ms\n";
start_session('hang');

// A new process does not even complete its handshake.
$new = new Worker('
    send_line(@start_session("hang") ? "started" : "not started");
    pause();
    ini_set("coatcheck.timeout_ms", TIMEOUT_S * 1000);
    send_line(start_session("hang") ? "started, n is $_SESSION[n]" : "not started");
');
echo "\na new process: ", $new->readLine(), "\n";

$daemon->resume();
$new->resume();
echo $new->wait();
ini_set('coatcheck.timeout_ms', (string) (TIMEOUT_S * 1000));
var_dump(start_session('hang'), $_SESSION['n']);
session_write_close();
var_dump($daemon->countLocks());
?>
--EXPECTF--

Warning: session_start(): coatcheck at %s: failed to read session %x: session.open: no response within 1000 ms; the daemon is hung or overloaded in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d
bool(false)
no timeout
waited
failed fast

Warning: session_start(): coatcheck at %s: failed to read session %x: session.open: the daemon has been unresponsive for %f s; nothing was sent in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d

a new process: not started
started, n is 1
bool(true)
int(1)
int(0)
