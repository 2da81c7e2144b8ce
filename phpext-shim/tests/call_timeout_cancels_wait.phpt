--TEST--
A client-side timeout cancels the lock wait in the daemon
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
RawClient::call($daemon->socket, 'lock.acquire', ['name' => 'held', 'token' => 'theirs']);
try {
    coatcheck_call('lock.acquire', ['name' => 'held', 'token' => 'ours', 'wait_ms' => 600_000], 200);
} catch (Coatcheck\TimeoutException $e) {
    echo "timed out\n";
}
echo check_no_timeout(fn () => coatcheck_kv_get('k')), "\n";
RawClient::call($daemon->socket, 'lock.release', ['name' => 'held', 'token' => 'theirs']);
var_dump(coatcheck_call('lock.acquire', ['name' => 'held', 'token' => 'others'])['waited_ms']);
?>
--EXPECT--
timed out
no timeout
int(0)
