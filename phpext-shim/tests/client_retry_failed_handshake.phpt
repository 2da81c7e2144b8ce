--TEST--
A connection accepted by a dying daemon does not consume the retry
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$hellos = 0;
$opened = 0;
$fake = new FakeDaemon(
    function (array $request) use (&$opened) {
        // the daemon dies while the second request waits for its lock
        return $request[2] === 'session.open' && ++$opened === 2 ? null : FakeDaemon::session($request);
    },
    function () use (&$hellos) {
        return ++$hellos === 2 ? null : FakeDaemon::HELLO;
    }
);
use_coatcheck_sessions();
foreach (['first', 'second'] as $id) {
    var_dump(start_session($id));
    session_write_close();
}
var_dump(array_count_values($fake->methods())['connect']);
?>
--EXPECT--
bool(true)
bool(true)
int(3)
