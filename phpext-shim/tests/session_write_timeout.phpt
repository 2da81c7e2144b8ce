--TEST--
A write that times out reports an unknown outcome, and is applied when the daemon resumes
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();

function write_while_suspended(Daemon $daemon, int $n, callable $beforeWrite): void
{
    ini_set('coatcheck.timeout_ms', (string) SHORT_TIMEOUT_MS);
    start_session('hang');
    $_SESSION['n'] = $n;
    $daemon->suspend();
    $beforeWrite();
    session_write_close();
    $daemon->resume();
    ini_set('coatcheck.timeout_ms', (string) (TIMEOUT_S * 1000));
}

write_while_suspended($daemon, 1, fn () => null);
$read = fn () => @start_session('hang', ['read_and_close' => true]) ? $_SESSION['n'] ?? null : null;
wait_until(fn () => $read() === 1, 'the first write');

// The write is sent even if an earlier request has already timed out.
write_while_suspended($daemon, 2, function () {
    try {
        coatcheck_kv_get('anything');
    } catch (Coatcheck\TimeoutException) {
        echo "\nearlier request timed out\n";
    }
});
wait_until(fn () => $read() === 2, 'the second write');
var_dump($daemon->countLocks());
?>
--EXPECTF--

Warning: session_write_close(): coatcheck at %s: outcome unknown after attempting to write session %x: session.commit: no response within %d ms; the daemon is hung or overloaded in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d

earlier request timed out

Warning: session_write_close(): coatcheck at %s: outcome unknown after attempting to write session %x: session.commit: no response within %d ms; the daemon is hung or overloaded in %s on line %d

Warning: session_write_close(): Failed to write session data (coatcheck). Please verify that the current setting of session.save_path is correct () in %s on line %d
int(0)
