--TEST--
Request shutdown releases bound locks but not detached ones
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
(new Worker('
    coatcheck_call("lock.acquire", ["name" => "bound", "token" => "a", "lease_ms" => 60000, "bound" => true]);
    coatcheck_call("lock.acquire", ["name" => "detached", "token" => "a", "lease_ms" => 60000]);
'))->wait();
wait_until(fn () => count(coatcheck_call('lock.list')) === 1, 'the bound lock to be released');
echo coatcheck_call('lock.list')[0]['name'], "\n";
try {
    coatcheck_call('lock.acquire', ['name' => 'detached', 'token' => 'b', 'lease_ms' => 1000, 'wait_ms' => 50]);
} catch (Coatcheck\BusyException $e) {
    echo $e->getReason(), ' ', $e->getDetails()['waited_ms'] >= 50 ? 'after the wait' : 'too early', ' ', is_int($e->getDetails()['holder']['pid']) ? 'with a holder' : '', "\n";
}
var_dump(coatcheck_call('lock.release', ['name' => 'detached', 'token' => 'b']), coatcheck_call('lock.release', ['name' => 'detached', 'token' => 'a']));
?>
--EXPECT--
detached
wait_timeout after the wait with a holder
bool(false)
bool(true)
