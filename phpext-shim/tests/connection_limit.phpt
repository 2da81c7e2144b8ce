--TEST--
A process keeps at most 16 connections open, but never closes one that holds a lock
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$links = [];
for ($i = 0; $i < 40; $i++) {
    symlink($daemon->socket, $links[] = temp_dir() . "/tenant-$i.sock");
}
coatcheck_call('lock.acquire', ['name' => 'oldest', 'token' => 't', 'bound' => true]);
$before = count_open_fds();
foreach ([...$links, ...$links] as $link) {
    ini_set('coatcheck.socket', $link);
    coatcheck_call('server.ping');
}
var_dump(count_open_fds() - $before, $daemon->countLocks());
?>
--EXPECT--
int(15)
int(1)
