--TEST--
A trial waits once for a hung daemon, also across a worker's requests, and leaves no lock behind
--FILE--
<?php
require __DIR__ . '/migration.inc';
$site = new FilesSite();

/** Runs $code in a worker that has locked its session, after the daemon has hung. */
function run_during_hang(FilesSite $site, string $code): Worker
{
    $worker = new Worker('
        // A busy host can pause a trial although the daemon is healthy.
        wait_until(function () {
            session_abort();
            start_session("abc");
            return coatcheck_session_info()["locked"] ?? false;
        }, "the lock");
        await_others();' . $code, $site->ini('trial'));
    echo $worker->readLine();
    drain_log();
    $site->daemon->suspend();
    $worker->resume();
    return $worker;
}

$worker = run_during_hang($site, '
    coatcheck_session_info();
    session_abort();
    for ($n = 1; $n <= 20; $n++) {
        session_start();
        $_SESSION["n"] = $n;
        session_write_close();
    }
    await_others();');
echo $worker->readLine(), drain_log();
$site->daemon->resume();
wait_until(fn () => $site->daemon->countLocks() === 0, 'the release');
echo $site->describe('abc'), "\n";
$worker->resume();
echo $worker->wait();

echo run_during_hang($site, '
    session_abort();
    send_line(check_no_timeout(function () {
        for ($n = 1; $n <= 1000; $n++) {
            coatcheck_end_request(); // of requests that use no session
        }
    }));')->wait();
?>
--EXPECTF--
coatcheck migration (trial): failed to reach coatcheck; skipping it for 10 s: %s no response within 50 ms%s
["n|i:20;",null]
no timeout
