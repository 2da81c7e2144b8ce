--TEST--
A trial waits once for a hung daemon, leaves no lock behind, and tries again later
--FILE--
<?php
require __DIR__ . '/migration.inc';
$site = new FilesSite();
$worker = new Worker('
    // A busy host can make a trial give up on a healthy daemon.
    $lock = fn () => wait_until(function () {
        session_abort();
        coatcheck_end_request();
        start_session("abc");
        return coatcheck_session_info()["locked"] ?? false;
    }, "the lock");
    $lock();
    await_others();
    coatcheck_session_info();
    session_abort();
    for ($n = 1; $n <= 20; $n++) {
        session_start();
        $_SESSION["n"] = $n;
        session_write_close();
    }
    await_others();
    $lock();
    await_others();
    session_abort();
    send_line(check_no_timeout(coatcheck_end_request(...)));', $site->ini('trial'));
echo $worker->readLine();
drain_log();
$site->daemon->suspend();
$worker->resume();
echo $worker->readLine(), substr_count(drain_log(), 'failed to'), "\n";
$site->daemon->resume();
wait_until(fn () => $site->daemon->countLocks() === 0, 'the release');
echo $site->describe('abc'), "\n";

$worker->resume();
echo $worker->readLine();
$site->daemon->suspend();
$worker->resume();
echo $worker->wait();
?>
--EXPECT--
1
["n|i:20;",null]
no timeout
