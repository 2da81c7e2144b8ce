--TEST--
Empty, binary and nearly frame-sized session data round-trips unchanged
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon(['LIMITS_MAX_FRAME' => '2MiB']);
use_coatcheck_sessions();
$handler = new SessionHandler();
session_set_save_handler($handler, false);

foreach (['nothing' => '', 'nuls' => "a\0b\0", 'random' => random_bytes(1 << 20), 'large' => random_bytes((2 << 20) - 400)] as $name => $data) {
    start_session($name);
    var_dump($handler->write($name, $data), $handler->read($name) === $data);
    session_abort();
}
var_dump($daemon->countLocks());
?>
--EXPECT--
bool(true)
bool(true)
bool(true)
bool(true)
bool(true)
bool(true)
bool(true)
bool(true)
int(0)
