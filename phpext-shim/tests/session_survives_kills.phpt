--TEST--
Concurrent updates of a session survive kill -9 of a lock holder and of the daemon
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon([], durable: true);
use_coatcheck_sessions();

$increment = 'use_coatcheck_sessions(); await_others();
    for ($i = 0; $i < 10; $i++) {
        start_session("cart");
        $_SESSION["n"] = ($_SESSION["n"] ?? 0) + 1;
        session_write_close();
    }';
for ($round = 0; $round < 2; $round++) {
    $holder = new Worker('use_coatcheck_sessions(); start_session("cart"); $_SESSION["n"] = -1; fwrite(STDOUT, "locked\n"); pause();');
    echo $holder->readLine(), "\n";
    $holder->kill();
    echo run_together([new Worker($increment), new Worker($increment), new Worker($increment)]);
    $daemon->kill();
    $daemon->start();
    start_session('cart');
    echo $_SESSION['n'], "\n";
    session_write_close();
}
?>
--EXPECT--
locked
30
locked
60
