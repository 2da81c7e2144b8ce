--TEST--
A request that ends with a partially sent frame releases its locks, and the worker recovers
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$server = new WebServer([
    'timeout.php' => '
        coatcheck_call("lock.acquire", ["name" => "lock", "token" => "t", "bound" => true, "worker" => true]);
        exec("kill -STOP " . (int) $_GET["daemon"]);
        ini_set("coatcheck.timeout_ms", "100");
        try {
            coatcheck_call("kv.set", ["key" => "large", "value" => str_repeat("x", 8 << 20)]);
        } catch (Coatcheck\TimeoutException) {
            echo "timed out\n";
        }',
    'next.php' => 'echo coatcheck_call("kv.incr_by", ["key" => "n"]);',
]);
echo $server->request("/timeout.php?daemon={$daemon->pid()}");
$daemon->resume();
wait_until(fn () => $daemon->countLocks() === 0, 'the lock to be released');
echo $server->request('/next.php');
?>
--EXPECT--
timed out
1
