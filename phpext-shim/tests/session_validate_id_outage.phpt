--TEST--
SessionHandler::validateId() does not report another session as missing during an outage
--SKIPIF--
<?php
if (!method_exists(SessionHandler::class, 'validateId')) {
    exit('skip requires PHP 8.6');
}
?>
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
ini_set('coatcheck.connect_timeout_ms', '50');
$handler = new SessionHandler();
session_set_save_handler($handler, false);
start_session('current');
var_dump($handler->validateId('other'));
$daemon->kill();
unlink($daemon->socket); // or the client would wait for a restart
var_dump($handler->validateId('other'));
session_abort();
?>
--EXPECT--
bool(false)
bool(true)
