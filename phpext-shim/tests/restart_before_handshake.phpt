--TEST--
A grant is discarded if the daemon died before the client could lock its liveness byte
--SKIPIF--
<?php
if (!is_dir('/proc/self')) {
    exit('skip requires /proc');
}
?>
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon(durable: true);
$worker = new Worker(<<<'PHP'
    pause();
    send_line((string) getmypid());
    try {
        coatcheck_call('lock.acquire', ['name' => 'report', 'token' => 'first', 'bound' => true]);
        echo "two holders\n";
    } catch (Coatcheck\BusyException) {
        echo "busy\n";
    }
    PHP);

// Leave the handshake response and the grant unread in the worker's socket.
$daemon->suspend();
$worker->resume();
$pid = (int) $worker->readLine();
$has_state = fn (string $state) => str_contains(file_get_contents("/proc/$pid/stat"), ") $state ");
wait_until(fn () => $has_state('S'), 'the worker to send its request');
send_signal($pid, 'STOP');
wait_until(fn () => $has_state('T'), 'the worker to stop');
$daemon->resume();
wait_until(fn () => $daemon->countLocks() === 1, 'the grant');

$daemon->kill();
$daemon->start();
coatcheck_call('lock.acquire', ['name' => 'report', 'token' => 'second', 'wait_ms' => TIMEOUT_S * 1000]);
send_signal($pid, 'CONT');
echo $worker->wait();
?>
--EXPECT--
busy
