--TEST--
A hit makes no system call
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
$worker = new Worker(<<<'PHP'
    set_value('a', str_repeat('x', 4096));
    $read = fn () => [
        coatcheck_kv_get('a'), coatcheck_kv_mget(['a', 'none']), ephpm_kv_get('a'),
        coatcheck_call('kv.get', ['key' => 'a']), coatcheck_call('kv.mget', ['keys' => ['a']]),
        coatcheck_pipeline([['kv.get', ['key' => 'a']]]),
    ];
    warm_up(fn () => coatcheck_kv_mget(['a', 'none']));
    $hits = coatcheck_near_cache_hits();
    getrusage(); // marks the trace
    for ($i = 0; $i < 100; $i++) {
        $read();
    }
    getrusage(); // marks the trace
    echo coatcheck_near_cache_hits() - $hits, " hits\n";
    PHP, wrapper: ['strace', '-o', $trace]);
echo $worker->wait();
$between = preg_split('/^getrusage.*\n/m', file_get_contents($trace))[1];
// Only these clock sources can be read without entering the kernel.
$source = trim((string) @file_get_contents('/sys/devices/system/clocksource/clocksource0/current_clocksource'));
if (!in_array($source, ['tsc', 'arch_sys_counter'], true)) {
    $between = preg_replace('/^clock_gettime.*\n/m', '', $between);
}
var_dump($between);
?>
--EXPECT--
700 hits
string(0) ""
