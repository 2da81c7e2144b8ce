--TEST--
A signal received during a lock wait is delivered even if the wait throws
--EXTENSIONS--
pcntl
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
coatcheck_call('lock.acquire', ['name' => 'job', 'token' => 'other']);
pcntl_async_signals(true);
pcntl_signal(SIGALRM, fn () => print "signal\n");
pcntl_alarm(1);
try {
    coatcheck_call('lock.acquire', ['name' => 'job', 'token' => 'ours', 'bound' => true, 'wait_ms' => 1200]);
} catch (Coatcheck\BusyException $timeout) {
    echo $timeout->getReason(), "\n";
}
?>
--EXPECT--
signal
wait_timeout
