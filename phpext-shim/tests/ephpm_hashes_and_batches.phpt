--TEST--
The functions that ePHPm 0.13 has added follow its semantics
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
set_error_handler(static fn (int $level, string $message) => print("! $message\n"));
function print_json(mixed ...$values): void
{
    echo implode(' ', array_map(json_encode(...), $values)), "\n";
}
print_json(ephpm_kv_mset(['a' => 1, 7 => 'b', 'c' => ''], 9), ephpm_kv_mget([7, 'none', 'a', 'c']), ephpm_kv_ttl('7'), ephpm_kv_mget([]), ephpm_kv_mset([]));
print_json(ephpm_kv_mset(['x' => 1, 'y' => []]), ephpm_kv_mget([1.5]), ephpm_kv_exists('x'));
print_json(ephpm_kv_getex('a', 5), ephpm_kv_ttl('a'), ephpm_kv_getex('a', 0), ephpm_kv_ttl('a'), ephpm_kv_getex('a', 0), ephpm_kv_getex('a', -1));
print_json(ephpm_kv_persist('7'), ephpm_kv_persist('7'), ephpm_kv_getdel('7'), ephpm_kv_getdel('7'), ephpm_kv_append('s', 'ab'), ephpm_kv_strlen('s'));
print_json(ephpm_kv_set_if_eq('lock', '', 't'), ephpm_kv_setnx('lock', 't', 1), ephpm_kv_set_if_eq('lock', 't', 't', 30), ephpm_kv_set_if_eq('lock', 'u', 'u'));
print_json(ephpm_kv_set_if_eq('lock', 't', 'u', -1), ephpm_kv_ttl('lock'), ephpm_kv_set_if_eq('lock', 'u', 'v', -2), ephpm_kv_set_if_eq('lock', 'u', 'v'), ephpm_kv_ttl('lock'));
print_json(ephpm_kv_hset('h', 'f', ''), ephpm_kv_hset('h', ['f' => '', 3 => 4]), ephpm_kv_hsetnx('h', 'f', 'w'), ephpm_kv_hsetnx('h', 'g', ''), ephpm_kv_hset('e', []));
print_json(ephpm_kv_hgetall('h'), ephpm_kv_hkeys('h'), ephpm_kv_hvals('h'), ephpm_kv_hmget('h', [3, 'none', 'g']), ephpm_kv_hget('h', 'f'), ephpm_kv_hgetall('e'));
print_json(ephpm_kv_hincr_by('h', '3'), ephpm_kv_hincr_by('h', '3', -9), ephpm_kv_hexists('h', 'f'), ephpm_kv_hlen('h'), array_map(ephpm_kv_type(...), ['h', 's', 'e']));
print_json(ephpm_kv_hincr_by('h', 'f'), ephpm_kv_hlen('s'), ephpm_kv_hset('h', 'f'));
print_json(ephpm_kv_hdel('h', 'f'), ephpm_kv_hdel('h', [3, 'g', 'none']), ephpm_kv_exists('h'));

ephpm_kv_mset(array_fill_keys(array_map(static fn (int $i) => "user:$i", range(1, 200)), 'v'));
$found = [];
$cursor = 0;
do {
    [$cursor, $keys] = ephpm_kv_scan($cursor, 'u*:1?');
    array_push($found, ...$keys);
} while ($cursor !== 0);
print_json(count($found), count(ephpm_kv_scan(0, count: 1000)[1]));
try {
    ephpm_kv_hdel('h', new stdClass());
} catch (TypeError $e) {
    echo $e->getMessage(), "\n";
}
$daemon->kill();
set_error_handler(static fn () => true);
print_json(ephpm_kv_type('k'), ephpm_kv_strlen('k'), ephpm_kv_hget('k', 'f'), ephpm_kv_hgetall('k'));
?>
--EXPECTF--
true ["b",null,"1",""] 9 [] true
! ephpm_kv_mset(): Argument #1 must not contain arrays
! ephpm_kv_mget(): Argument #1 must contain only strings and integers
false false false
! ephpm_kv_getex(): Argument #2 must be at least 0
"1" 5 "1" -1 "1" null
true false "b" null 2 2
false true true false
! ephpm_kv_set_if_eq(): Argument #4 must be at least -1
true 30 false true -1
1 1 false true 0
{"3":"4","f":"","g":""} ["3","f","g"] ["4","",""] ["4",null,""] "" []
5 -4 true 3 ["hash","string","none"]
! ephpm_kv_hincr_by(): %s not a 64-bit integer%S
! ephpm_kv_hlen(): %s holds a string%S
! ephpm_kv_hset(): Argument #3 must be passed with a field
false 0 false
1 2 false
10 204
ephpm_kv_hdel(): Argument #2 ($fields) must be of type array|string, stdClass given
"none" 0 null false
