--TEST--
The ephpm_kv_* functions follow ePHPm's semantics
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
function print_json(mixed ...$values): void
{
    echo implode(' ', array_map(json_encode(...), $values)), "\n";
}
print_json(ephpm_kv_get('k'), ephpm_kv_set('k', 'v', 2), ephpm_kv_get('k'), ephpm_kv_ttl('k'), ephpm_kv_pttl('k') > 1000);
print_json(ephpm_kv_set('k', 'v'), ephpm_kv_ttl('k'), ephpm_kv_set('k', 'v', -5), ephpm_kv_pttl('k'), ephpm_kv_ttl('none'));
print_json(ephpm_kv_setnx('k', 'w'), ephpm_kv_setnx('new', 'w', 9), ephpm_kv_ttl('new'), ephpm_kv_exists('new'), ephpm_kv_exists('none'));
print_json(ephpm_kv_del('new'), ephpm_kv_del('new'), ephpm_kv_del_if_eq('k', 'w'), ephpm_kv_del_if_eq('k', 'v'));
print_json(ephpm_kv_incr('n'), ephpm_kv_decr('n'), ephpm_kv_incr_by('n', 7), ephpm_kv_expire('n', 3), ephpm_kv_incr('n'), ephpm_kv_ttl('n'));
print_json(ephpm_kv_expire('n', 0), ephpm_kv_expire('none', 3), ephpm_kv_set("b\0", "\0\xff") && ephpm_kv_get("b\0") === "\0\xff");
ephpm_kv_set('text', 'abc');
print_json(ephpm_kv_incr('text'));
$seen = ephpm_kv_wait('w', 0, 100);
print_json($seen['value'], ephpm_kv_wait('w', $seen['version'], 20), ephpm_kv_flush_all(), ephpm_kv_get('text'));
$daemon->kill();
coatcheck_end_request(); // a request reports only its first failure
print_json(ephpm_kv_get('k'));
coatcheck_end_request();
print_json(ephpm_kv_set('k', 'v'));
?>
--EXPECTF--
null true "v" 2 true
true -1 true -1 -2
false true 9 true false
1 0 false true
1 0 7 true 8 3
false false true

Warning: ephpm_kv_incr(): coatcheck at %s: kv.incr_by: %s in %s on line %d
false
null false true null

Warning: ephpm_kv_get(): coatcheck at %s: connection refused; %s in %s on line %d
null

Warning: ephpm_kv_set(): coatcheck at %s: connection refused; %s in %s on line %d
false
