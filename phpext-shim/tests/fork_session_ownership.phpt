--TEST--
A forked child neither writes nor unlocks its parent's session
--EXTENSIONS--
pcntl
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
start_session('family');
$_SESSION['by'] = 'parent';

$pid = fork_child(function () use ($daemon) {
    $_SESSION['by'] = 'child';
    var_dump(session_write_close());
    var_dump($daemon->countLocks());
    // The child can open its own connection and session.
    var_dump(coatcheck_call('server.ping'), start_session('child'));
    session_abort();
});
pcntl_waitpid($pid, $status);
$pid = fork_child(function () {
    exit(0); // full PHP shutdown with the inherited session still open
});
pcntl_waitpid($pid, $status);

var_dump($daemon->countLocks(), coatcheck_session_info()['locked']);
var_dump(session_write_close(), read_session($daemon->socket, 'family'), $daemon->countLocks());

start_session('family');
$pid = fork_child(function () {
    ob_clean(); // the parent prints its own output
    session_destroy();
});
pcntl_waitpid($pid, $status);
echo 'destroyed by the child: ', json_encode(read_session($daemon->socket, 'family')), ', locks: ', $daemon->countLocks(), "\n";
session_abort();
?>
--EXPECTF--

Warning: session_write_close(): coatcheck at %s: failed to write session %x: the session belongs to the parent process in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d
bool(true)
int(1)
bool(true)
bool(true)

Warning: %r(PHP Request Shutdown|Unknown)%r: coatcheck at %s: failed to write session %x: the session belongs to the parent process in Unknown on line 0

Warning: %r(PHP Request Shutdown|Unknown)%r: Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in Unknown on line 0
int(1)
bool(true)
bool(true)
string(16) "by|s:6:"parent";"
int(0)
destroyed by the child: null, locks: 1
