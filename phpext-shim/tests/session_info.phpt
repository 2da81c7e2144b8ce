--TEST--
coatcheck_session_info() reports a lost lock, but an unrelated timeout loses none
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
RawClient::call($daemon->socket, 'lock.acquire', ['name' => 'B', 'token' => 'theirs']);
start_session('first');
$lock = new Coatcheck\Lock('A');
$lock->acquire();
$report = function (string $event) use ($lock) {
    echo "$event: ", json_encode([coatcheck_session_info()['locked'], $lock->isHeld()]), "\n";
};

try {
    coatcheck_call('lock.acquire', ['name' => 'B', 'token' => 'ours', 'bound' => true, 'wait_ms' => 600_000], 100);
} catch (Coatcheck\TimeoutException) {
    $report('timeout');
}
coatcheck_end_request();
$report('end of request');
session_abort();

start_session('second');
try {
    $lock->run(function () use ($daemon, $report) {
        $daemon->kill();
        $daemon->start();
        $report('restart without data');
        return str_repeat('discarded', 2);
    });
} catch (Coatcheck\LockLostException $lost) {
    echo $lost->getMessage(), "\n";
}
session_abort();
?>
--EXPECT--
timeout: [true,true]
end of request: [false,false]
restart without data: [false,false]
Lock "A" was lost; another process may have acquired it
