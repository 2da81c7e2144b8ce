--TEST--
An oversized session is not stored, is unlocked, and raises a warning with the limit
--FILE--
<?php
require __DIR__ . '/support.inc';
ini_set('memory_limit', '512M');
$daemon = new Daemon();
use_coatcheck_sessions();
start_session('large');
$_SESSION['n'] = 1;
session_write_close();

start_session('large');
$_SESSION['large'] = str_repeat('x', 17 << 20);
var_dump(session_write_close(), read_session($daemon->socket, 'large'), $daemon->countLocks());
var_dump(start_session('large'), $_SESSION);
session_write_close();

// On a new connection the limit is not yet known, so the daemon enforces it.
$worker = new Worker('
    try {
        set_value("large", str_repeat("x", 20 << 20));
    } catch (Coatcheck\TooLargeException $e) {
        echo json_encode($e->getDetails());
    }
    start_session("large");
    coatcheck_call("server.ping");
    $_SESSION["large"] = str_repeat("x", 20 << 20);
', ['memory_limit' => '512M']);
echo preg_replace('/\s+/', ' ', $worker->wait());
?>
--EXPECTF--

Warning: session_write_close(): coatcheck at %s: failed to write session %x: session.commit: request of 178%d bytes exceeds the daemon's limit of 16777216 bytes; nothing was sent in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d
bool(true)
string(6) "n|i:1;"
int(0)
bool(true)
array(1) {
  ["n"]=>
  int(1)
}
{"size":20971%d,"limit":16777216}%AWarning: %r(PHP Request Shutdown|Unknown)%r: coatcheck at %s: failed to write session %x: session.commit: request of 209%d bytes exceeds the daemon's limit of 16777216 bytes; nothing was sent in Unknown on line 0%A
