--TEST--
Writes and reads warn while the daemon is down, and recover after it restarts
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon([], durable: true);
use_coatcheck_sessions();
ini_set('coatcheck.connect_timeout_ms', '100');
start_session('middle');
$_SESSION['n'] = 1;
$daemon->kill();
var_dump(session_write_close());
var_dump(start_session('middle'));
$daemon->start();
var_dump(start_session('middle'), $_SESSION);
session_write_close();
var_dump($daemon->countLocks());
?>
--EXPECTF--

Warning: session_write_close(): coatcheck at %s: failed to write session %x: connection refused; no daemon listens on this socket; start it (coatcheck serve) in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d
bool(true)

Warning: session_start(): coatcheck at %s: failed to read session %x: connection refused; %s in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d
bool(false)
bool(true)
array(0) {
}
int(0)
