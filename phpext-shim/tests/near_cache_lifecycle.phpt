--TEST--
The region is mapped by the first read, and does not outlive its daemon
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$get = fn () => coatcheck_kv_get('key');
use_coatcheck_sessions();
start_session('visitor');
session_write_close();
set_value('key', 'first');
echo 'without reads: ', count_mapped_regions(), ' regions of ', $daemon->status()['near_cache']['size'], " bytes\n";
$fds = count_open_fds();
warm_up($get);
echo 'with reads: ', count_mapped_regions(), ' region, ', count_open_fds() - $fds, " more descriptors\n";

foreach (['kill', 'stop'] as $end) {
    $daemon->$end();
    $daemon->start();
    RawClient::call($daemon->socket, 'kv.set', ['key' => 'key', 'value' => "after $end"]);
    echo $get(), ': ';
    warm_up($get);
    echo count_mapped_regions(), " region\n";
}
?>
--EXPECT--
without reads: 0 regions of 0 bytes
with reads: 1 region, 0 more descriptors
after kill: 1 region
after stop: 1 region
