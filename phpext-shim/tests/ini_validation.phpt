--TEST--
ini_set() only returns false for an invalid value
--FILE--
<?php
foreach ([
    'lock_wait' => ['-1', 'soon', '1e9', '0', '0.25'],
    'lock_lease' => ['0', '0.0001', '0.5'],
    'timeout_ms' => ['0', '0.5', 'fast', '250'],
    'connect_timeout_ms' => ['-3', '5'],
    'lock_failure' => ['panic', 'readonly'],
    'socket' => ['relative.sock', '/' . str_repeat('x', 107), 'unix:///run/other.sock'],
    'prefix' => [str_repeat('p', 256), 'shop'],
    'session_locking' => ['0', 'enabled', 'On', 'maybe'],
    'label_key' => ['user_id # note', "user_id\t#note", '# note', 'user#id', 'user \#1'],
    'merge_keys' => ['seen, views # note', 'seen, views'],
] as $name => $values) {
    foreach ($values as $value) {
        echo ini_set("coatcheck.$name", $value) === false ? 'rejected ' : 'set ';
    }
    echo "$name = ", ini_get("coatcheck.$name"), "\n";
}
var_dump(error_get_last(), coatcheck_ini_errors());
?>
--EXPECT--
rejected rejected rejected set set lock_wait = 0.25
rejected rejected set lock_lease = 0.5
rejected rejected rejected set timeout_ms = 250
rejected set connect_timeout_ms = 5
rejected set lock_failure = readonly
rejected rejected set socket = unix:///run/other.sock
rejected set prefix = shop
set rejected set rejected session_locking = On
rejected rejected rejected set set label_key = user \#1
rejected set merge_keys = seen, views
NULL
array(0) {
}
