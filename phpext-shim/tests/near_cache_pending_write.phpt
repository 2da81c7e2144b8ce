--TEST--
Hits continue while the daemon hangs, unless one of the process's own writes is pending
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
set_value('key', 'old');
warm_up(fn () => coatcheck_kv_get('key'));
$daemon->suspend();
ini_set('coatcheck.timeout_ms', '50');
echo coatcheck_kv_get('key'), "\n";
foreach ([fn () => set_value('key', 'new'), fn () => coatcheck_kv_get('key')] as $request) {
    try {
        var_dump($request());
    } catch (Coatcheck\Exception $e) {
        echo $e::class, "\n";
    }
}
ini_set('coatcheck.timeout_ms', (string) (TIMEOUT_S * 1000));
$daemon->resume();
echo coatcheck_kv_get('key'), "\n";
warm_up(fn () => coatcheck_kv_get('key'));
?>
--EXPECT--
old
Coatcheck\TimeoutException
Coatcheck\ConnectionException
new
