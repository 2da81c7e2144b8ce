--TEST--
A late write is accepted if nobody else came, and refused with the reason after another grant or a destroy
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon(['LOCK_MAX_HOLD' => '0s']);
use_coatcheck_sessions();

ini_set('coatcheck.lock_lease', '0.1');
start('lone');
$_SESSION['late'] = true;
wait_until(fn () => $daemon->locks() === 0, 'the lease to run out');
var_dump(session_write_close(), stored($daemon->socket, 'lone'));

// A overruns its lease, B takes the lock, and C waits for B.
ini_set('coatcheck.lock_lease', '0.3');
$a = new Worker('start("overrun"); $_SESSION["by"] = "A"; say("A holds"); pause(); session_write_close();');
echo $a->line(), "\n";
ini_set('coatcheck.lock_lease', (string) PATIENCE_S);
var_dump(start('overrun'));
$a->go();
echo $a->rest();
var_dump(stored($daemon->socket, 'overrun'), $daemon->locks());
ini_set('coatcheck.lock_wait', '0');
ini_set('coatcheck.lock_failure', 'fail');
echo 'C: ', (new Worker('var_dump(@start("overrun"));'))->rest();
$_SESSION['by'] = 'B';
session_write_close();
var_dump(stored($daemon->socket, 'overrun'), $daemon->locks());

// A destroyed session stays destroyed, also without locks. Its id can be used again.
ini_set('coatcheck.lock_failure', 'unlocked');
foreach (['On', 'Off'] as $locking) {
    ini_set('coatcheck.session_locking', $locking);
    $slow = new Worker('start("doomed"); $_SESSION["by"] = "slow"; say("read"); pause(); session_write_close();');
    $slow->line();
    @start('doomed');
    var_dump(session_destroy());
    $slow->go();
    echo $slow->rest();
    var_dump(stored($daemon->socket, 'doomed'), $daemon->locks());
    start('doomed');
    $_SESSION['by'] = "next, $locking";
    session_write_close();
    var_dump(stored($daemon->socket, 'doomed'));
}

// Without locks the last writer wins.
start('open-house');
var_dump($daemon->locks(), coatcheck_session_info()['locked']);
(new Worker('start("open-house"); $_SESSION["by"] = "other"; session_write_close();'))->rest();
$_SESSION['by'] = 'me';
session_write_close();
var_dump(stored($daemon->socket, 'open-house'));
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
