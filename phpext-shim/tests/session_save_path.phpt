--TEST--
session.save_path accepts a directory, a socket path or a URL with options
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$fake = new FakeDaemon('FakeDaemon::session(...)');
use_coatcheck_sessions();
ini_set('coatcheck.lock_wait', '7');
ini_set('coatcheck.lock_lease', '30');

$paths = [
    '',
    '/var/lib/php/sessions',
    $fake->socket,
    "unix://$fake->socket",
    "unix://$fake->socket?lock_wait=0.25&lock_lease=1.5&lock_failure=fail&prefix=shop%26co",
    "unix://$fake->socket?session_locking=off&timeout_ms=9000&connect_timeout_ms=50",
    'unix://?lock_wait=3',
];
foreach ($paths as $path) {
    session_save_path($path);
    start_session('s');
    session_write_close();
}
foreach ($fake->params('session.open') as $params) {
    unset($params['token'], $params['route'], $params['id'], $params['same_request']);
    echo json_encode($params), "\n";
}
foreach ($fake->params('session.commit') as $params) {
    echo $params['prefix'] ?? '-', isset($params['token']) ? ' locked' : ' unlocked', isset($params['release']) ? ', released' : '', "\n";
}
foreach (['lock_wait=soon', 'lock_whait=3', 'lock_wait', 'session_locking=maybe', 'lock_failure=', 'prefix=' . str_repeat('x', 256)] as $option) {
    session_save_path("unix://$fake->socket?$option");
    var_dump(start_session('s'));
}
session_save_path('relative/path');
var_dump(start_session('s'));
?>
--EXPECTF--
{"lease_ms":30000,"wait_ms":7000,"policy":"unlocked"}
{"lease_ms":30000,"wait_ms":7000,"policy":"unlocked"}
{"lease_ms":30000,"wait_ms":7000,"policy":"unlocked"}
{"lease_ms":30000,"wait_ms":7000,"policy":"unlocked"}
{"prefix":"shop&co","lease_ms":1500,"wait_ms":250,"policy":"fail"}
[]
{"lease_ms":30000,"wait_ms":3000,"policy":"unlocked"}
- locked, released
- locked, released
- locked, released
- locked, released
shop&co locked, released
- unlocked
- locked, released

Warning: session_start(): coatcheck: session.save_path: option lock_wait has an invalid value "soon"; expected 0 to 86400 seconds in %s on line %d

Warning: session_start(): Failed to initialize storage module: coatcheck (path: %s) in %s on line %d
bool(false)

Warning: session_start(): coatcheck: session.save_path: unknown option lock_whait; valid options are lock_wait, lock_lease, lock_failure, session_locking, prefix, timeout_ms, connect_timeout_ms, merge_keys, label_key in %s on line %d

Warning: session_start(): Failed to initialize storage module: coatcheck (path: %s) in %s on line %d
bool(false)

Warning: session_start(): coatcheck: session.save_path: option lock_wait requires a value (name=value) in %s on line %d

Warning: session_start(): Failed to initialize storage module: coatcheck (path: %s) in %s on line %d
bool(false)

Warning: session_start(): coatcheck: session.save_path: option session_locking has an invalid value "maybe"; expected On, writers, merge or Off in %s on line %d

Warning: session_start(): Failed to initialize storage module: coatcheck (path: %s) in %s on line %d
bool(false)

Warning: session_start(): coatcheck: session.save_path: option lock_failure has an invalid value ""; expected unlocked, fail or readonly in %s on line %d

Warning: session_start(): Failed to initialize storage module: coatcheck (path: %s) in %s on line %d
bool(false)

Warning: session_start(): coatcheck: session.save_path: option prefix has an invalid value "xxx%sx"; expected at most 255 bytes in %s on line %d

Warning: session_start(): Failed to initialize storage module: coatcheck (path: %s) in %s on line %d
bool(false)

Warning: session_start(): coatcheck: session.save_path: "relative/path" is neither a directory nor a socket; use an absolute path or unix:///path?option=value. If it is left over from Redis or memcached, replace it with a directory that only this site uses, which need not exist in %s on line %d

Warning: session_start(): Failed to initialize storage module: coatcheck (path: relative/path) in %s on line %d
bool(false)
