--TEST--
Hits are reported with the next request, or when the PHP request ends
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$reported = fn () => $daemon->status()['near_cache']['hits'];
$read = fn () => coatcheck_kv_mget(['a', 'b']);
warm_up($read);
$read();
echo coatcheck_near_cache_hits(), ' hits, ', $reported(), " reported\n";
coatcheck_call('server.ping');
coatcheck_call('server.ping');
echo $reported(), " after a request\n";
$read();
coatcheck_end_request();
wait_until(fn () => $reported() === 6, 'the report at the end of a job');
echo (new Worker('warm_up(fn () => coatcheck_kv_get("c"));'))->wait();
wait_until(fn () => $reported() === 7, 'the report at the end of a script');
?>
--EXPECT--
4 hits, 0 reported
4 after a request
