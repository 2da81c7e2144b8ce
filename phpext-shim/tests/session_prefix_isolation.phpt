--TEST--
Prefixes isolate sessions, even when prefix and ID concatenate to the same string
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
foreach (['' => 'ab', 'a' => 'b', 'a:' => 'b', '0' => 'ab'] as $prefix => $id) {
    ini_set('coatcheck.prefix', (string) $prefix);
    start_session($id);
    echo json_encode($_SESSION), "\n";
    $_SESSION['prefix'] = "of $prefix";
    session_write_close();
}
var_dump(read_session($daemon->socket, 'ab'), read_session($daemon->socket, 'b', 'a'), read_session($daemon->socket, 'b'));
?>
--EXPECT--
[]
[]
[]
[]
string(17) "prefix|s:3:"of ";"
string(18) "prefix|s:4:"of a";"
NULL
