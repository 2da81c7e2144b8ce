--TEST--
A write after lease expiry succeeds unless the session was locked again or destroyed
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon(['LOCK_MAX_HOLD' => '0s']);
use_coatcheck_sessions();

ini_set('coatcheck.lock_lease', '0.1');
start_session('lone');
$_SESSION['late'] = true;
wait_until(fn () => $daemon->countLocks() === 0, 'the lease to expire');
var_dump(session_write_close(), read_session($daemon->socket, 'lone'));

// A overruns its lease, B takes the lock, and C waits for B.
ini_set('coatcheck.lock_lease', '0.3');
$a = new Worker('start_session("overrun"); $_SESSION["by"] = "A"; send_line("A holds"); pause(); session_write_close();');
echo $a->readLine(), "\n";
ini_set('coatcheck.lock_lease', (string) TIMEOUT_S);
var_dump(start_session('overrun'));
$a->resume();
echo $a->wait();
var_dump(read_session($daemon->socket, 'overrun'), $daemon->countLocks());
ini_set('coatcheck.lock_wait', '0');
ini_set('coatcheck.lock_failure', 'fail');
echo 'C: ', (new Worker('var_dump(@start_session("overrun"));'))->wait();
$_SESSION['by'] = 'B';
session_write_close();
var_dump(read_session($daemon->socket, 'overrun'), $daemon->countLocks());

// A stale write cannot resurrect a destroyed session, with or without locking. The ID is reusable.
ini_set('coatcheck.lock_failure', 'unlocked');
ini_set('error_log', '/dev/null');
foreach (['On', 'Off'] as $locking) {
    ini_set('coatcheck.session_locking', $locking);
    $slow = new Worker('start_session("doomed"); $_SESSION["by"] = "slow"; send_line("read"); pause(); session_write_close();');
    $slow->readLine();
    start_session('doomed');
    var_dump(session_destroy());
    $slow->resume();
    echo $slow->wait();
    var_dump(read_session($daemon->socket, 'doomed'), $daemon->countLocks());
    start_session('doomed');
    $_SESSION['by'] = "next, $locking";
    session_write_close();
    var_dump(read_session($daemon->socket, 'doomed'));
}

// Without locks the last writer wins.
start_session('unlocked');
var_dump($daemon->countLocks(), coatcheck_session_info()['locked']);
(new Worker('start_session("unlocked"); $_SESSION["by"] = "other"; session_write_close();'))->wait();
$_SESSION['by'] = 'me';
session_write_close();
var_dump(read_session($daemon->socket, 'unlocked'));
?>
--EXPECTF--
bool(true)
string(9) "late|b:1;"
A holds
bool(true)

Warning: session_write_close(): coatcheck at %s: failed to write session %x: rejected (superseded): the lease expired and the lock was granted to another request in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d
NULL
int(1)
C: bool(false)
string(11) "by|s:1:"B";"
int(0)
bool(true)

Warning: session_write_close(): coatcheck at %s: failed to write session %x: rejected (destroyed): a concurrent request destroyed the session in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d
NULL
int(0)
string(18) "by|s:8:"next, On";"
bool(true)

Warning: session_write_close(): coatcheck at %s: failed to write session %x: rejected (destroyed): a concurrent request destroyed the session in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d
NULL
int(0)
string(19) "by|s:9:"next, Off";"
int(0)
bool(false)
string(12) "by|s:2:"me";"
