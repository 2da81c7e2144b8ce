--TEST--
A session write waits for a restarting daemon
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon([], durable: true);
use_coatcheck_sessions();
ini_set('coatcheck.connect_timeout_ms', (string) (TIMEOUT_S * 1000));
start_session('restart');
$_SESSION['n'] = 1;
$daemon->kill();
$daemon->startAfter(0.3);
var_dump(session_write_close());
var_dump(read_session($daemon->socket, 'restart'), $daemon->countLocks());

// session_abort() does not wait for the restart, but the next session_start() does.
start_session('restart');
$daemon->kill();
echo check_no_timeout(session_abort(...)), "\n";
$daemon->startAfter(0.3);
var_dump(start_session('restart'), $_SESSION['n']);
session_write_close();
var_dump($daemon->countLocks());
?>
--EXPECT--
bool(true)
string(6) "n|i:1;"
int(0)
no timeout
bool(true)
int(1)
int(0)
