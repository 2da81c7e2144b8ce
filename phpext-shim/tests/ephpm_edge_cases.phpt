--TEST--
The ePHPm functions treat hashes, refused values and numbers out of range as ePHPm 0.21 does
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
set_error_handler(static fn (int $level, string $message) => print("! $message\n"));
function print_json(mixed ...$values): void
{
    echo implode(' ', array_map(json_encode(...), $values)), "\n";
}
ephpm_kv_hset('h', ['f' => 1, 'g' => 2]);
ephpm_kv_mset(['a' => 'old', 'b' => 'old', 'c' => 'old']);
print_json(ephpm_kv_mget(['a', 'h', 'b']), ephpm_kv_mget(['h']), coatcheck_kv_mget(['h', 'a']));
print_json(ephpm_kv_mset(['a' => 'new', 'large' => str_repeat('x', 17 << 20), 'b' => 'new', 'c' => 'new']), ephpm_kv_mget(['a', 'large', 'b', 'c']));
print_json(ephpm_kv_wait('a', -1, -1)['value'], ephpm_kv_wait('a', 0, PHP_INT_MAX)['value']);
foreach ([0, -5] as $count) {
    $found = [];
    $cursor = 0;
    do {
        [$cursor, $keys] = ephpm_kv_scan($cursor, null, $count);
        array_push($found, ...$keys);
    } while ($cursor);
    print_json(count($found));
}
print_json(ephpm_kv_scan(-1), ephpm_kv_hdel(key: 'h', fields: 'f'), ephpm_kv_attached());
$daemon->kill();
print_json(ephpm_kv_attached());
?>
--EXPECTF--
["old",null,"old"] [null] {"h":null,"a":"old"}
! ephpm_kv_mset(): %s limit of 16777216 bytes; nothing was sent
false ["new",null,"new","new"]
"new" "new"
4
4
! ephpm_kv_scan(): Argument #1 must be at least 0
false 1 true
false
