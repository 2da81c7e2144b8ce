--TEST--
A session that is only read stays alive beyond its first gc_maxlifetime; a touch whose record has vanished writes the data
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();

/** Whether a session that is only read is there after two of its lives, and ends after another. */
function outlives_its_first_life(Daemon $daemon, int $seconds): bool
{
    ini_set('session.gc_maxlifetime', (string) $seconds);
    start("alive-$seconds");
    $_SESSION['n'] = 1;
    session_write_close();
    $written = microtime(true);
    while (isset($_SESSION['n']) && microtime(true) < $written + 2 * $seconds) {
        usleep($seconds * 100_000);
        start("alive-$seconds");
        session_write_close();
    }
    $is_alive = isset($_SESSION['n']);
    start("alive-$seconds");
    coatcheck_call('session.force_release', ['id' => session_id()]); // a locked one never expires
    wait_until(fn () => stored($daemon->socket, "alive-$seconds") === null, 'the end of the session');
    session_write_close();
    return $is_alive && stored($daemon->socket, "alive-$seconds") === 'n|i:1;';
}

// A busy machine may stop this process for longer than a short life.
var_dump(outlives_its_first_life($daemon, 1) || outlives_its_first_life($daemon, 10));
var_dump($daemon->locks());
?>
--EXPECT--
bool(true)
int(0)
