--TEST--
Each lock_failure policy applies on timeout and identifies the holder
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
ini_set('coatcheck.lock_wait', '0.2');
ini_set('error_log', $error_log = temp_dir() . '/error.log');
foreach (['unlocked', 'readonly', 'fail'] as $id) {
    start_session($id);
    $_SESSION['n'] = 1;
    session_write_close();
    $holder = new Worker("start_session('$id'); send_line('held'); pause(); \$_SESSION['n'] = 9;");
    $holder->readLine();
    ini_set('coatcheck.lock_failure', $id);
    $_SESSION = [];
    echo json_encode([start_session($id), $_SESSION]), "\n";
    $_SESSION['n'] = 2;
    session_write_close();
    echo read_session($daemon->socket, $id), ' ';
    $holder->resume();
    echo $holder->wait(), read_session($daemon->socket, $id), ' ', $daemon->countLocks(), " locks\n";
    coatcheck_end_request();
}
readfile($error_log);
?>
--EXPECTF--
[true,{"n":1}]
n|i:2; n|i:9; 0 locks
[true,{"n":1}]

Warning: session_write_close(): coatcheck at %s: failed to write session %x: another request holds the lock; changes were discarded (coatcheck.lock_failure=readonly) in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d
n|i:1; n|i:9; 0 locks

Warning: session_start(): coatcheck at %s: timed out after %f s waiting for session %x: pid %d (cli, %sworker-3.php) has held the lock for %f s; the session was not started (coatcheck.lock_failure=fail) in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d
[false,[]]
n|i:1; n|i:9; 0 locks
[%s] coatcheck at %s: timed out after %f s waiting for session %x: pid %d (cli, %sworker-1.php) has held the lock for %f s; continuing without the lock; the write will fail on conflict (coatcheck.lock_failure=unlocked)
[%s] coatcheck at %s: timed out after %f s waiting for session %x: pid %d (cli, %sworker-2.php) has held the lock for %f s; continuing read-only; changes will be discarded (coatcheck.lock_failure=readonly)
