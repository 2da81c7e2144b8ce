--TEST--
Lock holder information includes the script or the stated route, but not the URL
--CGI--
--ENV--
REQUEST_URI=/shop/checkout?secret=1
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
start_session('visitor');
echo preg_replace('~\S*/~', '', coatcheck_call('server.locks')[0]['holders'][0]['route'], 1), "\n";
session_write_close();

$_SERVER['COATCHECK_ROUTE'] = 'checkout';
start_session('visitor');
echo coatcheck_call('server.locks')[0]['holders'][0]['route'], "\n";
session_write_close();
?>
--EXPECT--
lock_holder_hides_url.php
checkout
