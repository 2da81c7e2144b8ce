--TEST--
A session that PHP cannot decode is destroyed and unlocked
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
RawClient::call($daemon->socket, 'session.commit', ['id' => 'garbled', 'data' => 'n|no value', 'ttl_ms' => 60000]);
var_dump(start_session('garbled'), read_session($daemon->socket, 'garbled'), $daemon->countLocks());
?>
--EXPECTF--

Warning: session_start(): Failed to decode session object. Session has been destroyed in %s on line %d
bool(false)
NULL
int(0)
