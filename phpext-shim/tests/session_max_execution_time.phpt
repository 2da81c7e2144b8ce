--TEST--
max_execution_time interrupts the wait for a session lock
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
start_session('waited-for');
ob_start();
phpinfo(INFO_GENERAL);
if (str_contains(ob_get_clean(), 'Zend Max Execution Timers => enabled')) {
    // Thread-safe builds measure elapsed time, so the limit expires during the wait.
    $worker = new Worker('set_time_limit(3); start_session("waited-for");');
} else {
    $worker = new Worker('set_time_limit(60); send_line(getmypid()); start_session("waited-for");');
    $pid = (int) $worker->readLine();
    wait_until(fn () => $daemon->status()['waiters'] === 1, 'the worker to block');
    // ITIMER_PROF counts CPU time and would never fire during the wait, so send its signal directly.
    send_signal($pid, 'PROF');
}
echo preg_replace('/\s+/', ' ', $worker->wait()), "\n";
session_abort();
?>
--EXPECTF--
%AWarning: session_start(): coatcheck at %s: failed to read session %x: session.open: wait interrupted by max_execution_time %AFatal error: Maximum execution time of %d seconds exceeded %A
