--TEST--
A daemon that hangs at the write: a warning, session_write_close() comes back, and the write is there when the daemon goes on
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();
ini_set('coatcheck.timeout_ms', '200');

/** Changes a session whose daemon hangs meanwhile. */
function write_in_vain(Daemon $daemon, int $n, callable $between): void
{
    while (!@start('hang')) {
        // a busy machine may take longer than this short limit
    }
    $_SESSION['n'] = $n;
    $daemon->hang();
    $between();
    session_write_close();
    $daemon->resume();
}

write_in_vain($daemon, 1, fn () => null);
$read = fn () => @start('hang', ['read_and_close' => true]) ? $_SESSION['n'] ?? null : null;
wait_until(fn () => $read() === 1, 'the first write');

// The time limit strikes before the write, which then waits no more than a moment.
write_in_vain($daemon, 2, function () {
    try {
        coatcheck_kv_get('anything');
    } catch (Coatcheck\TimeoutException) {
        echo "\ntimed out before\n";
    }
});
wait_until(fn () => $read() === 2, 'the second write');
var_dump($daemon->locks());
?>
--EXPECTF--

Warning: session_write_close(): coatcheck at %s: outcome unknown after attempting to write session %x: session.commit: no response within 200 ms; the daemon is hung or overloaded in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d

timed out before

Warning: session_write_close(): coatcheck at %s: outcome unknown after attempting to write session %x: session.commit: no response within 200 ms; the daemon is hung or overloaded in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d
int(0)
