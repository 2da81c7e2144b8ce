--TEST--
A session lock is released within 100 ms of its holder being killed
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
use_coatcheck_sessions();

/** Kills a lock holder and returns the next request's wait, in milliseconds. */
function wait_for_killed_holder(): float
{
    $holder = new Worker('start_session("victim"); $_SESSION["lost"] = 1; send_line("held"); pause();');
    $holder->readLine();
    $holder->kill();
    $waited = measure_ms(fn () => start_session('victim'));
    session_abort();
    return $waited;
}

$limit = getenv('USE_ZEND_ALLOC') === '0' ? 1000 : 100; // valgrind
$waited = median_of_five(wait_for_killed_holder(...));
echo $waited < $limit ? "released\n" : "took $waited ms\n";
var_dump($_SESSION);
?>
--EXPECT--
released
array(0) {
}
