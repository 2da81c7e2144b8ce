--TEST--
coatcheck_session_info() reports a lost lock, but an unrelated timeout loses none
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
RawClient::call($daemon->socket, 'lock.acquire', ['name' => 'B', 'token' => 'theirs']);
start_session('first');
$lock = ['name' => 'A', 'token' => 'ours'];
coatcheck_call('lock.acquire', $lock + ['bound' => true]);
$report = function (string $event) use ($lock) {
    $isHeld = coatcheck_call('lock.info', $lock)['owned'] ?? false;
    echo "$event: ", json_encode([coatcheck_session_info()['locked'], $isHeld]), "\n";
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
coatcheck_call('lock.acquire', $lock + ['bound' => true, 'worker' => true]);
$daemon->kill();
$daemon->start();
$report('restart without data');
echo 'released: ', json_encode(coatcheck_call('lock.release', $lock)), "\n";
session_abort();
?>
--EXPECT--
timeout: [true,true]
end of request: [false,false]
restart without data: [false,false]
released: false
