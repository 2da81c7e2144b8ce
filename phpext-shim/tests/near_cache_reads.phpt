--TEST--
Every way to get values is served from shared memory, with the daemon's results
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
set_value('a', 'one');
set_value('7', '');
set_value('a', 'other', bucket: 'b');
set_value('large', $large = str_repeat("row\0", 25000));
$reads = [
    'get' => fn () => coatcheck_kv_get('a'),
    'bucket' => fn () => coatcheck_kv_get('a', 'b'),
    'missing' => fn () => coatcheck_kv_get('none'),
    'large' => fn () => coatcheck_kv_get('large') === $large,
    'ephpm' => fn () => ephpm_kv_get('a'),
    'mget' => fn () => coatcheck_kv_mget(['x' => 'a', 7, 'none', 'a']),
    'call get' => fn () => coatcheck_call('kv.get', ['key' => 'a', 'bucket' => 'b']),
    'call mget' => fn () => coatcheck_call('kv.mget', ['keys' => ['none', 'a']]),
    'pipeline' => fn () => coatcheck_pipeline(['x' => ['kv.mget', ['keys' => ['7', 'a']]], ['kv.get', ['key' => 'a', 'bucket' => 'b']]]),
];
// Each alias of the socket has its own connection, so every function must attach by itself.
foreach ($reads as $name => $read) {
    symlink($daemon->socket, $alias = temp_dir() . "/$name");
    ini_set('coatcheck.socket', $alias);
    $cold = $read();
    warm_up($read);
    echo $name, ' ', json_encode($cold), $read() === $cold ? "\n" : " differs when cached\n";
}

echo "-- a partial hit\n";
warm_up($reads['get']);
echo json_encode(coatcheck_kv_mget(['a', 'cold'])), "\n";

echo "-- writes\n";
echo json_encode(coatcheck_pipeline([['kv.set', ['key' => 'a', 'value' => 'two']], ['kv.get', ['key' => 'a']]])), "\n";
foreach ([['kv.set', ['key' => 'a', 'value' => 'three']], ['kv.flush', []], ['kv.incr_by', ['key' => 'a']]] as $write) {
    warm_up($reads['get']);
    RawClient::call($daemon->socket, ...$write);
    var_dump(coatcheck_kv_get('a'));
}

echo "-- the daemon judges invalid requests\n";
warm_up($reads['get']);
$invalid = [
    ['kv.get', ['key' => 'a', 'typo' => 1]], ['kv.get', ['key' => 'a', 'bucket' => 1]], ['kv.get', ['key' => ['a']]],
    ['kv.get', ['keys' => ['a']]], ['kv.mget', ['keys' => 'a']], ['kv.mget', ['keys' => ['x' => 'a']]],
    ['kv.mget', ['keys' => ['a', 1]]], ['kv.mget', ['keys' => array_fill(0, 16385, 'a')]],
];
echo implode(' ', array_map(fn ($call) => get_debug_type(coatcheck_pipeline([$call])[0]), $invalid)), "\n";
?>
--EXPECT--
get "one"
bucket "other"
missing null
large true
ephpm "one"
mget {"a":"one","7":"","none":null}
call get "other"
call mget [null,"one"]
pipeline {"x":["","one"],"0":"other"}
-- a partial hit
{"a":"one","cold":null}
-- writes
[true,"two"]
string(5) "three"
NULL
string(1) "1"
-- the daemon judges invalid requests
Coatcheck\ProtocolException Coatcheck\ProtocolException Coatcheck\ProtocolException Coatcheck\ProtocolException Coatcheck\ProtocolException Coatcheck\ProtocolException Coatcheck\ProtocolException Coatcheck\ProtocolException
