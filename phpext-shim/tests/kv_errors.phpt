--TEST--
Rejected requests and invalid arguments throw
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
set_value('text', 'abc');
set_value('top', (string) PHP_INT_MAX);
foreach ([
    fn () => increment('text'),
    fn () => increment('top'),
    fn () => coatcheck_kv_get('k', 5),
    fn () => coatcheck_kv_get('k', socket: 'relative'),
    fn () => coatcheck_call('server.ping', socket: '/' . str_repeat('x', 200)),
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
TypeError coatcheck_kv_get(): Argument #2 ($bucket) must be of type string, int given
ValueError coatcheck_kv_get(): Argument #3 ($socket) must be an absolute path of at most %d bytes
ValueError coatcheck_call(): Argument #4 ($socket) must be an absolute path of at most %d bytes
Error Object of class stdClass could not be converted to string
Coatcheck\ProtocolException 
Coatcheck\ProtocolException 
Coatcheck\ProtocolException 
Coatcheck\ProtocolException 
