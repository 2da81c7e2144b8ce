--TEST--
coatcheck_kv_get() and coatcheck_kv_mget() read from the given bucket and socket
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
function print_json(mixed ...$values): void
{
    echo implode(' ', array_map(json_encode(...), $values)), "\n";
}
print_json(coatcheck_kv_get('k'), set_value('k', 'v'), coatcheck_kv_get('k'));
print_json(set_value('5', 'five'), coatcheck_kv_mget(['5', 'none', 'k']), coatcheck_kv_mget([]), coatcheck_kv_mget([5]));
$key = "binary\0\xff";
print_json(set_value($key, $value = random_bytes(300)), coatcheck_kv_get($key) === $value, coatcheck_kv_mget([$key])[$key] === $value);
print_json(set_value('b', 'elsewhere', bucket: 'views'), coatcheck_kv_get('b'), coatcheck_kv_get('b', 'views'), coatcheck_kv_mget(['b'], 'views'));

ini_set('coatcheck.socket', '/nonexistent');
print_json(
    coatcheck_kv_get('k', socket: $daemon->socket),
    coatcheck_kv_mget(['k'], socket: $daemon->socket),
    coatcheck_call('kv.get', ['key' => 'k'], socket: $daemon->socket),
    coatcheck_pipeline([['kv.strlen', ['key' => 'k']]], $daemon->socket),
);
?>
--EXPECT--
null true "v"
true {"5":"five","none":null,"k":"v"} [] {"5":"five"}
true true true
true null "elsewhere" {"b":"elsewhere"}
"v" {"k":"v"} "v" [1]
