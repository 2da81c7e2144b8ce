--TEST--
coatcheck_pipeline() preserves keys and order, and returns failures as exceptions
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$version = ephpm_kv_wait('absent', 0, 0)['version'];
$responses = coatcheck_pipeline([
    'set' => ['kv.set', ['key' => 'k', 'value' => 'not a number']],
    7 => ['kv.get', ['key' => 'k']],
    'incr' => ['kv.incr_by', ['key' => 'k']],
    'wait' => ['kv.wait', ['key' => 'absent', 'version' => $version, 'timeout_ms' => 50]],
    'ping' => ['server.ping'],
]);
foreach ($responses as $key => $response) {
    echo $key, ': ', $response instanceof Coatcheck\RefusedException ? $response->getReason() : json_encode($response), "\n";
}
// Exceed the socket buffers in both directions.
$calls = array_fill(0, 300, ['kv.set', ['key' => 'big', 'value' => str_repeat('x', 20000), 'get' => true]]);
$responses = coatcheck_pipeline($calls);
var_dump(count($responses), strlen($responses[299][1]));
?>
--EXPECT--
set: true
7: "not a number"
incr: not_integer
wait: null
ping: true
int(300)
int(20000)
