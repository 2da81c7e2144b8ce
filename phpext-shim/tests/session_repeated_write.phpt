--TEST--
Repeated writes, which PHP issues after a bailout, succeed
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
$handler = new SessionHandler();
session_set_save_handler($handler, false);
start_session('twice');
var_dump($handler->write('twice', 'first'), $daemon->countLocks(), $handler->write('twice', 'second'), read_session($daemon->socket, 'twice'));
$_SESSION['n'] = 3;
var_dump(session_write_close(), read_session($daemon->socket, 'twice'), $daemon->countLocks());
?>
--EXPECT--
bool(true)
int(0)
bool(true)
string(6) "second"
bool(true)
string(6) "n|i:3;"
int(0)
