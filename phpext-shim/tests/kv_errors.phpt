--TEST--
The coatcheck_kv_* functions throw on rejected requests and invalid arguments
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
coatcheck_kv_set('text', 'abc');
coatcheck_kv_set('top', (string) PHP_INT_MAX);
foreach ([
    fn () => coatcheck_kv_incr('text'),
    fn () => coatcheck_kv_incr('top'),
    fn () => coatcheck_kv_set('k', 'v', 0),
    fn () => coatcheck_kv_set('k', 'v', NAN),
    fn () => coatcheck_kv_setnx('k', 'v', -1.0),
    fn () => coatcheck_kv_expire('k', INF),
    fn () => coatcheck_kv_wait('k', -1, 0),
    fn () => coatcheck_kv_wait('k', 0, -1),
    fn () => coatcheck_kv_scan('', 0, 0),
    fn () => coatcheck_kv_get('k', 5),
    fn () => coatcheck_kv_flush(true),
    fn () => coatcheck_kv_set('k', 'v', null, 60),
    fn () => coatcheck_kv_scan(0),
    fn () => coatcheck_kv_decr('k', PHP_INT_MIN),
    fn () => coatcheck_kv_mget([new stdClass()]),
    fn () => coatcheck_kv_get(''),
    fn () => coatcheck_kv_get(str_repeat('k', 65536)),
    fn () => coatcheck_call('kv.sett', ['key' => 'k']),
    fn () => coatcheck_call('kv.set', ['key' => 'k', 'value' => 'v', 'tll_ms' => 5]),
] as $call) {
    try {
        $call();
        echo "no exception\n";
    } catch (Throwable $e) {
        echo $e::class, ' ', $e instanceof Coatcheck\Exception ? $e->getReason() : $e->getMessage(), "\n";
    }
}
?>
--EXPECTF--
Coatcheck\RefusedException not_integer
Coatcheck\RefusedException overflow
ValueError coatcheck_kv_set(): Argument #3 ($ttlSeconds) must be greater than 0 and at most 1000000000000
ValueError coatcheck_kv_set(): Argument #3 ($ttlSeconds) must be greater than 0 and at most 1000000000000
ValueError coatcheck_kv_setnx(): Argument #3 ($ttlSeconds) must be greater than 0 and at most 1000000000000
ValueError coatcheck_kv_expire(): Argument #2 ($ttlSeconds) must be greater than 0 and at most 1000000000000
ValueError coatcheck_kv_wait(): Argument #2 ($lastVersion) must be greater than or equal to 0
ValueError coatcheck_kv_wait(): Argument #3 ($timeoutSeconds) must be between 0 and 86400
ValueError coatcheck_kv_scan(): Argument #3 ($count) must be greater than or equal to 1
TypeError coatcheck_kv_get(): Argument #2 ($bucket) must be of type string, int given
TypeError coatcheck_kv_flush(): Argument #1 ($bucket) must be of type string, %s given
TypeError coatcheck_kv_set(): Argument #4 ($nx) must be of type bool, int given
TypeError coatcheck_kv_scan(): Argument #1 ($prefix) must be of type string, int given
ValueError coatcheck_kv_decr(): Argument #2 ($by) must be greater than PHP_INT_MIN
Error Object of class stdClass could not be converted to string
Coatcheck\ProtocolException 
Coatcheck\ProtocolException 
Coatcheck\ProtocolException 
Coatcheck\ProtocolException 
