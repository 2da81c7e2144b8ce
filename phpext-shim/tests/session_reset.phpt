--TEST--
session_reset() neither deadlocks on its own lock nor leaks descriptors
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
start_session('reset');
$_SESSION['n'] = 1;
session_write_close();

start_session('reset');
$_SESSION['n'] = 2;
$before = count_open_fds();
echo check_no_timeout(session_reset(...)), "\n";
var_dump($_SESSION['n']);
for ($i = 1; $i < 1000; $i++) {
    session_reset();
}
var_dump(count_open_fds() - $before, $daemon->countLocks());
session_write_close();
var_dump($daemon->countLocks());
?>
--EXPECT--
no timeout
int(1)
int(0)
int(1)
int(0)
