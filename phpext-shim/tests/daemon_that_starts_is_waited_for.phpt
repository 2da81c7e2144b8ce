--TEST--
A daemon that says it is starting is asked again, longer than a missing one, and in the end the page learns why it failed
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$left = scratch_folder() . '/left'; // how often it is still starting
$fake = new FakeDaemon(function (array $request) use ($left) {
    $count = (int) file_get_contents($left);
    file_put_contents($left, $count - 1);
    return $count > 0
        ? FakeDaemon::error($request, 'unavailable', 'the daemon is starting', ['reason' => 'starting'])
        : FakeDaemon::session($request);
});
use_coatcheck_sessions();
ini_set('coatcheck.connect_timeout_ms', '1');

file_put_contents($left, 3);
var_dump(start('waits'));
$_SESSION['n'] = 1;
file_put_contents($left, 3);
var_dump(session_write_close());

file_put_contents($left, PHP_INT_MAX);
ini_set('coatcheck.timeout_ms', (string) (PATIENCE_S * 30)); // enough for one answer
ini_set('coatcheck.lock_wait', '0');
var_dump(start('gives-up'));
?>
--EXPECTF--
bool(true)
bool(true)

Warning: session_start(): coatcheck at %s: failed to read session %x: session.open: the daemon is starting in %s on line %d

Warning: session_start(): Failed to read session data: coatcheck (path: ) in %s on line %d
bool(false)
