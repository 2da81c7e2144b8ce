--TEST--
Closing an unchanged session refreshes its TTL, or restores it if it has expired
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();

/** Reopens a session and only then cuts its TTL to one second, so that the read cannot miss it. */
function open_expiring_session(string $id): void
{
    start_session($id);
    $_SESSION['n'] = 1;
    session_write_close();
    start_session($id);
    $ini = ['session.gc_maxlifetime' => '1', 'coatcheck.session_locking' => 'Off'];
    echo (new Worker("start_session('$id');", $ini))->wait();
}

open_expiring_session('refreshed');
session_write_close();

open_expiring_session('expired');
coatcheck_call('session.force_release', ['id' => 'expired']); // a locked session never expires
wait_until(fn () => read_session($daemon->socket, 'expired') === null, 'the session to expire');
session_write_close();

// Without the refresh, the first session would have expired before the second.
var_dump(read_session($daemon->socket, 'refreshed'), read_session($daemon->socket, 'expired'), $daemon->countLocks());
?>
--EXPECT--
string(6) "n|i:1;"
string(6) "n|i:1;"
int(0)
