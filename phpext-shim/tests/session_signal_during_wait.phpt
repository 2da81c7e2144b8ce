--TEST--
A signal handler runs while session_start() waits, and may throw, exit or call session functions
--EXTENSIONS--
pcntl
posix
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$handlers = [
    'returns' => 'coatcheck_call("kv.incr_by", ["key" => "signals"])',
    'throws' => 'throw new DomainException("thrown")',
    'exits' => 'exit()',
    'closes' => '@session_write_close()',
    'destroys' => '@session_destroy()',
    'resets' => '@session_reset()',
];
foreach ([0, 1] as $isStrict) {
    foreach ($handlers as $name => $handler) {
        $session = ['id' => "$name$isStrict", 'token' => 'holder'];
        $opened = coatcheck_call('session.open', $session);
        coatcheck_call('session.commit', $session + ['fencing_token' => $opened['fencing_token'], 'data' => 'n|i:1;', 'ttl_ms' => 600_000]);
        $worker = new Worker(<<<PHP
            ini_set('session.use_strict_mode', '$isStrict');
            ini_set('coatcheck.lock_wait', '600');
            pcntl_async_signals(true);
            pcntl_signal(SIGUSR1, function () {
                send_line('handled');
                $handler;
            });
            send_line((string) getmypid());
            session_id('$name$isStrict');
            try {
                send_line(@session_start() ? 'started' : 'not started');
            } catch (DomainException \$e) {
                send_line(\$e->getMessage());
            }
            PHP);
        $pid = (int) $worker->readLine();
        wait_until(fn () => coatcheck_call('server.status')['waiters'] === 1, 'the worker to wait');
        posix_kill($pid, SIGUSR1);
        echo "$name: ", $worker->readLine(), ' ';
        coatcheck_call('session.release', $session);
        echo trim($worker->wait()) ?: 'exited', "\n";
    }
}
?>
--EXPECT--
returns: handled started
throws: handled thrown
exits: handled exited
closes: handled not started
destroys: handled not started
resets: handled not started
returns: handled started
throws: handled thrown
exits: handled exited
closes: handled not started
destroys: handled not started
resets: handled not started
