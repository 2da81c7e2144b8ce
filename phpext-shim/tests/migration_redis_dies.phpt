--TEST--
In live, a Redis that dies before the write fails no request, even after the script has ended
--SKIPIF--
<?php
if (!is_file(ini_get('extension_dir') . '/redis.so') || !exec('command -v redis-server')) {
    exit('skip requires phpredis and redis-server');
}
?>
--FILE--
<?php
require __DIR__ . '/migration.inc';
$daemon = new Daemon();
foreach (['', 'session_write_close(); echo error_get_last()["message"], " ";'] as $ending) {
    $redis = start_redis();
    $worker = new Worker('
        @trigger_error("earlier");
        set_error_handler(fn ($level, $message) => print("handled $message\n"));
        set_exception_handler(fn ($exception) => print("uncaught $exception\n"));
        start_session("abc");
        $_SESSION["n"] = ($_SESSION["n"] ?? 0) + 1;
        await_others();' . $ending, ini_for_redis('live'));
    echo $worker->readLine();
    drain_log();
    $redis->kill();
    $worker->resume();
    echo $worker->wait(), read_session($daemon->socket, 'abc', 'shop'), "\n", drain_log();
}

// As the primary, Redis fails the request as it does alone.
$outputs = [];
foreach (['redis', 'coatcheck_migration'] as $handler) {
    $redis = start_redis();
    $ini = ['session.save_handler' => $handler] + ini_for_redis('shadow');
    $worker = new Worker('start_session("abc"); $_SESSION["n"] = 9; await_others(); ob_end_flush();', $ini);
    echo $worker->readLine();
    $redis->kill();
    $worker->resume();
    $outputs[] = $worker->wait();
}
var_dump($outputs[0] === $outputs[1], read_session($daemon->socket, 'abc', 'shop'));
?>
--EXPECTF--
n|i:1;
coatcheck migration (live): failed to write session %x in the old store: %s
earlier n|i:2;
coatcheck migration (live): failed to write session %x in the old store: %s
bool(true)
string(6) "n|i:2;"
