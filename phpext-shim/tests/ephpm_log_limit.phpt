--TEST--
A request reports a repeated ephpm_kv_* warning once, but the application can detect every failure
--FILE--
<?php
require __DIR__ . '/support.inc';
ini_set('coatcheck.socket', temp_dir() . '/missing.sock');

function count_failures(): void
{
    $detected = 0;
    $start = hrtime(true);
    ob_start();
    for ($i = 0; $i < 20; $i++) {
        error_clear_last();
        ephpm_kv_get('key');
        $detected += (int) str_contains(error_get_last()['message'] ?? '', 'no such socket');
    }
    $reported = substr_count(ob_get_clean(), 'Warning:');
    $isLimited = $reported >= 1 && $reported <= 1 + (hrtime(true) - $start) / 10e9;
    echo "detected $detected, reported ", $isLimited ? 'once' : $reported, "\n";
}

@ephpm_kv_get('a suppressed warning does not count');
count_failures();
coatcheck_end_request();
count_failures();

$handled = 0;
set_error_handler(function (int $level) use (&$handled) {
    $handled += (int) ((error_reporting() & $level) !== 0);
});
ephpm_kv_get('key');
ephpm_kv_set('key', 'value');
echo "handled $handled\n";
?>
--EXPECT--
detected 20, reported once
detected 20, reported once
handled 2
