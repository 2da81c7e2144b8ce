--TEST--
phpinfo() shows versions, settings and the connection state
--FILE--
<?php
require __DIR__ . '/support.inc';
$info = function (): string {
    ob_start();
    phpinfo(INFO_MODULES);
    return preg_match('/^coatcheck\n.*?^coatcheck\.timeout_ms[^\n]*\n/ms', ob_get_clean(), $section) ? $section[0] : 'no section';
};
$daemon = new Daemon();
echo $info(), "\n";
coatcheck_call('server.ping');
echo preg_match('/^Connection => .*/m', $info(), $line) ? $line[0] : 'no line', "\n";
?>
--EXPECTF--
coatcheck

coatcheck support => enabled
Version => %d.%d.%d
Session save handlers => coatcheck, coatcheck_migration
Socket => %sdaemon.sock
Connection => not connected (connects on first use)

Directive => Local Value => Master Value
coatcheck.connect_timeout_ms => 1000 => 1000
coatcheck.label_key => no value => no value
coatcheck.lock_failure => unlocked => unlocked
coatcheck.lock_lease => %d => no value
coatcheck.lock_wait => %d => 30
coatcheck.merge_keys => no value => no value
coatcheck.migration_handler => no value => no value
coatcheck.migration_stage => no value => no value
coatcheck.prefix => no value => no value
coatcheck.session_locking => On => On
coatcheck.socket => %sdaemon.sock => /run/coatcheck/coatcheck.sock
coatcheck.timeout_ms => %d => 5000

Connection => connected since %d-%d-%d %d:%d:%d, pid %d, daemon %s, frame limit 16777216 bytes
