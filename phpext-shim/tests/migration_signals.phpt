--TEST--
A signal handler that interrupts the wait for the lock empties neither store
--EXTENSIONS--
pcntl
--FILE--
<?php
require __DIR__ . '/migration.inc';
$site = new FilesSite();
echo (new Worker('start_session("abc"); $_SESSION["n"] = 1;', $site->ini('shadow')))->wait();
foreach (['shadow', 'live'] as $stage) {
    foreach (['session_write_close()', 'session_abort(); session_start()', 'throw new Exception()', 'exit'] as $reaction) {
        $holder = new Worker('start_session("abc"); await_others(); session_abort();', $site->ini($stage));
        $holder->readLine();
        $waiter = new Worker('
            pcntl_async_signals(true);
            pcntl_signal(SIGUSR1, function () { send_line("interrupted"); ' . $reaction . '; });
            send_line((string) getmypid());
            try {
                echo @start_session("abc") ? "started " : "";
            } catch (Exception) {
                echo "caught ";
            }', $site->ini($stage));
        $pid = (int) $waiter->readLine();
        wait_until(fn () => $site->daemon->status()['waiters'] === 1, 'the request to wait');
        send_signal($pid, 'USR1');
        $waiter->readLine();
        $holder->resume();
        echo $holder->wait(), $waiter->wait(), $site->describe('abc'), "\n";
    }
}
?>
--EXPECT--
["n|i:1;","n|i:1;"]
["n|i:1;","n|i:1;"]
caught ["n|i:1;","n|i:1;"]
["n|i:1;","n|i:1;"]
["n|i:1;","n|i:1;"]
["n|i:1;","n|i:1;"]
caught ["n|i:1;","n|i:1;"]
["n|i:1;","n|i:1;"]
