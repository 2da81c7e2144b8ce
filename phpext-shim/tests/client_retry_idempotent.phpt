--TEST--
After a lost connection, only idempotent requests are retried, and only once
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$fake = new FakeDaemon('fn () => null');
use_coatcheck_sessions();
$calls = [
    'idempotent' => fn () => coatcheck_kv_get('k'),
    'not idempotent' => fn () => set_value('k', 'v'),
    'mixed pipeline' => fn () => coatcheck_pipeline([['kv.get', ['key' => 'k']], ['kv.append', ['key' => 'k', 'value' => 'v']]]),
    'write first' => fn () => coatcheck_pipeline([['kv.append', ['key' => 'k', 'value' => 'v']], ['kv.get', ['key' => 'k']]]),
];
foreach ($calls as $case => $call) {
    try {
        $call();
    } catch (Coatcheck\ConnectionException $e) {
        echo "$case: ", preg_replace('~ at \S+(?=:)~', '', $e->getMessage()), "\n";
    }
}
var_dump(start_session('broken'));
echo implode(' ', $fake->awaitClose()->methods()), "\n";
?>
--EXPECTF--
idempotent: coatcheck: kv.get: the daemon closed the connection before responding; it may have been stopped or killed
not idempotent: coatcheck: kv.set: the daemon closed the connection before responding; it may have been stopped or killed; the request may or may not have been executed
mixed pipeline: coatcheck: kv.get: the daemon closed the connection before responding; it may have been stopped or killed; the request may or may not have been executed
write first: coatcheck: kv.append: the daemon closed the connection before responding; it may have been stopped or killed; the request may or may not have been executed

Warning: session_start(): coatcheck at %s: failed to read session %x: session.open: the daemon closed the connection before responding; it may have been stopped or killed in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d
bool(false)
connect hello kv.get close connect hello kv.get close connect hello kv.set close connect hello kv.get close connect hello kv.append close connect hello session.open close connect hello session.open close connect hello session.release close connect hello session.release close
