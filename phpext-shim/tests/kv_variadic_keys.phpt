--TEST--
coatcheck_kv_del() and coatcheck_kv_exists() take several keys, and the bucket only by name
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
foreach (['a', 'b', '3', 'd'] as $key) {
    coatcheck_kv_set($key, 'v');
    coatcheck_kv_set($key, 'v', bucket: 'b');
}
echo json_encode([coatcheck_kv_exists('a', 'b'), coatcheck_kv_exists(['a', 'b'], 3), coatcheck_kv_exists([], 'a')]), "\n";
echo json_encode([coatcheck_kv_del('a', 'b'), coatcheck_kv_exists('a', 'b'), coatcheck_kv_exists('a', 'b', bucket: 'b')]), "\n";
echo json_encode([coatcheck_kv_del('a', bucket: 'b'), coatcheck_kv_del(bucket: 'b', keys: ['b', 'd'])]), "\n";
foreach ([['bucket' => 5], ['buckets' => 'b'], ['a', ['b']]] as $arguments) {
    try {
        coatcheck_kv_del('d', ...$arguments);
    } catch (Error $e) {
        echo $e::class, ' ', $e->getMessage(), "\n";
    }
}
var_dump(coatcheck_kv_exists('d'));
?>
--EXPECT--
[2,3,1]
[2,0,2]
[1,2]
TypeError coatcheck_kv_del(): Argument $bucket must be of type string, int given
Error Unknown named parameter $buckets
TypeError coatcheck_kv_del(): Argument #3 must be of type string, array given
int(1)
