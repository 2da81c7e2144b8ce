--TEST--
The session is written and unlocked after exit, exceptions and fatal errors
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();

$terminations = [
    'exit' => 'exit;',
    'die' => '(function () { die("died"); })();',
    'exception' => 'throw new Exception("uncaught");',
    'error' => 'undefined_function();',
    'memory' => 'ini_set("memory_limit", "8M"); str_repeat("x", 1 << 24);',
    'time' => 'set_time_limit(1); while (true);',
];
foreach ($terminations as $name => $code) {
    $worker = new Worker("start_session('$name'); \$_SESSION['ended'] = '$name'; $code");
    $worker->wait();
    echo "$name: ", read_session($daemon->socket, $name), ', locks: ', $daemon->countLocks(), "\n";
}
?>
--EXPECT--
exit: ended|s:4:"exit";, locks: 0
die: ended|s:3:"die";, locks: 0
exception: ended|s:9:"exception";, locks: 0
error: ended|s:5:"error";, locks: 0
memory: ended|s:6:"memory";, locks: 0
time: ended|s:4:"time";, locks: 0
