--TEST--
After a daemon crash, live requests keep their locks and abandoned locks are released
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon([], durable: true);
use_coatcheck_sessions();
ini_set('coatcheck.connect_timeout_ms', '50');

/** Starts a process that runs $before, then holds a session lock and a named lock. */
function start_holder(string $id, string $before = ''): Worker
{
    $holder = new Worker($before . '
        start_session("' . $id . '");
        coatcheck_call("lock.acquire", ["name" => "' . $id . '", "token" => "t", "bound" => true]);
        send_line("holds");
        pause();
        @session_write_close();
        send_line("closed");
        pause();
    ', ['coatcheck.connect_timeout_ms' => '50']);
    $holder->readLine();
    return $holder;
}

function acquire_and_release(string $id): string
{
    return check_no_timeout(function () use ($id) {
        if (!start_session($id) || !session_write_close()) {
            echo 'session failed, ';
        }
        coatcheck_call('lock.acquire', ['name' => $id, 'token' => 'mine', 'wait_ms' => TIMEOUT_S * 1000]);
        coatcheck_call('lock.release', ['name' => $id, 'token' => 'mine']);
    });
}

function probe_lock(string $id): string
{
    try {
        coatcheck_call('lock.acquire', ['name' => $id, 'token' => 'mine']);
        return 'free';
    } catch (Coatcheck\BusyException) {
        return 'held';
    }
}

echo 'holder died with the daemon: ';
$holder = start_holder('dead');
echo $daemon->countLocks(), ' held, ';
$daemon->kill();
$holder->kill();
$daemon->start();
echo acquire_and_release('dead'), "\n";

echo 'session closed during the outage: ';
start_session('own');
echo $daemon->countLocks(), ' held, ';
$daemon->kill();
@session_write_close();
$daemon->start();
echo acquire_and_release('own'), "\n";

foreach (['a new connection' => '', 'a reused connection' => 'coatcheck_kv_get("anything");'] as $case => $before) {
    echo "live holder, on $case: ";
    $id = $before === '' ? 'new' : 'old';
    $holder = start_holder($id, $before);
    for ($i = 0; $i < 2; $i++) {
        $daemon->kill();
        $daemon->start();
        echo probe_lock($id), ', ';
    }
    $waiter = new Worker("send_line('waits'); start_session('$id'); send_line('acquired');");
    $waiter->readLine();
    wait_until(fn () => $daemon->status()['waiters'] === 1, 'the other process to wait');
    $holder->resume();
    echo $holder->readLine(), ', ', $waiter->readLine(), ', ', probe_lock($id), "\n";
    $holder->kill();
    $waiter->wait();
}
?>
--EXPECT--
holder died with the daemon: 2 held, no timeout
session closed during the outage: 1 held, no timeout
live holder, on a new connection: held, held, closed, acquired, held
live holder, on a reused connection: held, held, closed, acquired, held
