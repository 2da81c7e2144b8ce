--TEST--
A daemon restart between requests is transparent
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon([], durable: true);
use_coatcheck_sessions();
start_session('restart');
$_SESSION['n'] = 1;
session_write_close();

foreach (['stop', 'kill'] as $end) {
    $daemon->$end();
    $daemon->start();
    var_dump(start_session('restart'), $_SESSION['n']++);
    session_write_close();
}
var_dump(increment('counter'));
$daemon->kill();
$daemon->start();
var_dump(increment('counter'), $daemon->countLocks());
?>
--EXPECT--
bool(true)
int(1)
bool(true)
int(2)
int(1)
int(2)
int(0)
