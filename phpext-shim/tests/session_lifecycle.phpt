--TEST--
Session lifecycle: write, abort, read_and_close, empty sessions and strict mode
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
function print_json(mixed ...$values): void
{
    echo json_encode($values), "\n";
}
print_json(start_session('plain'), $_SESSION = ['name' => 'Ada', 'n' => 1], session_write_close(), read_session($daemon->socket, 'plain'));
start_session('plain');
$_SESSION['n']++;
session_write_close();
start_session('plain');
$_SESSION['n']++;
print_json(session_abort(), read_session($daemon->socket, 'plain'), $daemon->countLocks());
foreach ([1, 2] as $time) {
    start_session('plain', ['read_and_close' => true]);
    print_json($_SESSION, $daemon->countLocks());
}
print_json(start_session('plain'), $daemon->countLocks(), session_write_close(), $daemon->countLocks());
print_json(start_session('empty'), $_SESSION, session_write_close(), read_session($daemon->socket, 'empty'), $daemon->countLocks());

ini_set('session.use_strict_mode', '1');
foreach (['plain', 'empty', 'unknown', 'bad/id'] as $id) {
    start_session($id);
    print_json(session_id() === $id, strlen(session_id()) === 32, $daemon->countLocks(), session_abort(), $daemon->countLocks());
}
?>
--EXPECT--
[true,{"name":"Ada","n":1},true,"name|s:3:\"Ada\";n|i:1;"]
[true,"name|s:3:\"Ada\";n|i:2;",0]
[{"name":"Ada","n":2},0]
[{"name":"Ada","n":2},0]
[true,1,true,0]
[true,[],true,"",0]
[true,false,1,true,0]
[true,false,1,true,0]
[false,true,1,true,0]
[false,true,1,true,0]
