--TEST--
SessionHandler::write() to another ID does not affect the current session
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
$handler = new SessionHandler();
session_set_save_handler($handler, false);
start_session('current');
$_SESSION['n'] = 1;
var_dump($handler->write('other', 'raw'), $handler->destroy('missing'), read_session($daemon->socket, 'other'), $daemon->countLocks());
var_dump(coatcheck_session_info()['locked'], session_write_close(), read_session($daemon->socket, 'current'), $daemon->countLocks());
?>
--EXPECT--
bool(true)
bool(true)
string(3) "raw"
int(1)
bool(true)
bool(true)
string(6) "n|i:1;"
int(0)
