--TEST--
A worker reuses one connection across requests and reconnects after a restart
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon([], durable: true);
$server = new WebServer(['count.php' => 'session_id("many"); session_start(); echo $_SESSION["n"] = ($_SESSION["n"] ?? 0) + 1;']);
foreach (range(1, 5) as $i) {
    echo $server->request('/count.php'), ' ';
}
echo "\n";
wait_until(fn () => $daemon->status()['connections'] === 2, 'only the worker and the status query to be connected');
foreach (['stop', 'kill'] as $end) {
    $daemon->$end();
    $daemon->start();
    echo $server->request('/count.php'), "\n";
}
$daemon->kill();
echo preg_match('/failed to read session [0-9a-f]{16}: connection refused/', $server->request('/count.php')), "\n";
$daemon->start();
echo $server->request('/count.php'), "\n";
var_dump($daemon->countLocks());
?>
--EXPECT--
1 2 3 4 5 
6
7
1
8
int(0)
