--TEST--
A daemon that hangs: it is waited for once, however long a lock may take; then a start costs a moment, until it goes on
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
start('hang');
$_SESSION['n'] = 1;
session_write_close();

ini_set('coatcheck.timeout_ms', '1000');
$daemon->hang();
$waited = 0;
echo at_once(function () use (&$waited) {
    $waited = milliseconds(fn () => var_dump(start('hang')));
}), "\n";
echo $waited < 999 ? "too early\n" : "waited\n"; // the extension counts whole milliseconds
wait_until(fn () => milliseconds(fn () => @start('hang')) < 500, 'a start that takes half of the time limit at most');
start('hang');

// This one has not even an answer to its hello.
$new = new Worker('
    say(@start("hang") ? "started" : "not started");
    pause();
    ini_set("coatcheck.timeout_ms", PATIENCE_S * 1000);
    say(start("hang") ? "started, n is $_SESSION[n]" : "not started");
');
echo "\na new process: ", $new->line(), "\n";

$daemon->resume();
$new->go();
echo $new->rest();
ini_set('coatcheck.timeout_ms', (string) (PATIENCE_S * 1000));
var_dump(start('hang'), $_SESSION['n']);
session_write_close();
var_dump($daemon->locks());
?>
--EXPECTF--

Warning: session_start(): coatcheck at %s: failed to read session %x: session.open: no response within 1000 ms; the daemon is hung or overloaded in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d
bool(false)
at once
waited

Warning: session_start(): coatcheck at %s: failed to read session %x: session.open: the daemon has been unresponsive for %f s; nothing was sent in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d

a new process: not started
started, n is 1
bool(true)
int(1)
int(0)
