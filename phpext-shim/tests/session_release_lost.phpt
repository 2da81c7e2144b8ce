--TEST--
A lock is freed if the daemon dies before it reads the release that request shutdown did not wait for
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon(durable: true);
use_coatcheck_sessions();
start_session('lost');
$_SESSION['n'] = 1;
session_write_close();

$barrier = var_export(temp_dir() . '/barrier', true);
$server = new WebServer([
    'unchanged.php' => 'session_id("lost"); session_start(); exec("kill -STOP ' . $daemon->pid() . '"); echo "read";',
    'next.php' => "touch($barrier);" . ' session_id("lost"); session_start(); echo json_encode(coatcheck_session_info()["locked"]);',
]);
echo $server->request('/unchanged.php'), "\n";

// The next request is in flight during the crash, so it keeps the worker's liveness byte locked.
$next = $server->send('/next.php');
wait_until(fn () => file_exists(temp_dir() . '/barrier'), 'the next request');
$daemon->kill();
$daemon->start();
echo WebServer::readBody($next), "\n";
?>
--EXPECT--
read
true
