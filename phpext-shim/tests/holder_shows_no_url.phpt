--TEST--
Other requests see the script of a lock's holder and no part of its URL
--CGI--
--ENV--
REQUEST_URI=/shop/checkout?secret=1
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
start('visitor');
echo preg_replace('~\S*/~', '', coatcheck_call('server.locks')[0]['holders'][0]['script'], 1), "\n";
session_write_close();
?>
--EXPECT--
holder_shows_no_url.php
