--TEST--
A response that arrives after its timeout is discarded
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$fake = new FakeDaemon(<<<'PHP'
    function (array $request) {
        static $withheld = '';
        $key = $request[3]['key'] ?? '';
        $response = FakeDaemon::result($request, "value of $key");
        if ($key === 'slow') {
            $withheld = $response;
            return '';
        }
        return $key === 'fast' ? $withheld . $response : $response;
    }
    PHP);
coatcheck_call('kv.get', ['key' => 'first']); // keeps the handshake out of the short timeout
try {
    coatcheck_call('kv.get', ['key' => 'slow'], 100);
} catch (Coatcheck\TimeoutException $e) {
    echo preg_replace('~ at \S+(?=:)~', '', $e->getMessage()), "\n";
}
var_dump(coatcheck_call('kv.get', ['key' => 'fast']));
?>
--EXPECT--
coatcheck: kv.get: no response within 100 ms; the daemon is hung or overloaded
string(13) "value of fast"
