--TEST--
A slow attach makes entries expire early only until it is repeated
--SKIPIF--
<?php
exec("strace -o /dev/null true 2>&1", $output, $status);
if ($status !== 0) {
    exit("skip strace is missing or not permitted");
}
?>
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$trace = temp_dir() . '/trace';
// The delay exceeds the TTL, so the first clock offset rules out every hit.
$worker = new Worker(<<<'PHP'
    coatcheck_kv_get('key');
    wait_until(function () {
        set_value('key', 'value', 1000);
        coatcheck_kv_get('key');
        coatcheck_kv_get('key');
        usleep(20000);
        return is_hit(fn () => coatcheck_kv_get('key'));
    }, 'a hit');
    PHP, wrapper: ['strace', '-o', $trace, '-e', 'trace=sendto', '-e', 'inject=sendto:delay_enter=1100000:when=2']);
echo $worker->wait();
$attaches = array_values(preg_grep('/cache\.attach/', file($trace)));
var_dump(str_contains($attaches[0], 'DELAYED'), count($attaches) > 1);
?>
--EXPECT--
bool(true)
bool(true)
