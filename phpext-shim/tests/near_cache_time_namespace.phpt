--TEST--
Entries expire on time in another time namespace, even if the daemon hangs
--SKIPIF--
<?php
exec('unshare --fork --time --boottime -10 true 2>&1', $output, $status);
if ($status !== 0) {
    exit('skip cannot create a time namespace');
}
?>
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
foreach (['-10', '86400'] as $offset_s) {
    $worker = new Worker(<<<'PHP'
        $get = fn () => coatcheck_kv_get('key');
        wait_until(function () use ($get, &$expiry) {
            set_value('key', 'value', 300);
            $expiry = hrtime(true) + 302_000_000; // the daemon's clock counts whole milliseconds
            $get();
            $get();
            return is_hit($get);
        }, 'a hit');
        send_line('cached');
        pause();
        ini_set('coatcheck.timeout_ms', '20');
        wait_until(fn () => hrtime(true) > $expiry, 'the expiry');
        try {
            var_dump($get());
        } catch (Coatcheck\TimeoutException) {
            echo "expired\n";
        }
        PHP, wrapper: ['unshare', '--fork', '--time', '--boottime', $offset_s]);
    echo "$offset_s s: ", $worker->readLine(), ', ';
    $daemon->suspend();
    $worker->resume();
    echo $worker->wait();
    $daemon->resume();
}
?>
--EXPECT--
-10 s: cached, expired
86400 s: cached, expired
