--TEST--
Leaked locks are released at request shutdown while the worker keeps running
--FILE--
<?php
require __DIR__ . '/support.inc';
$daemon = new Daemon();
$server = new WebServer([
    'leak.php' => 'coatcheck_call("lock.acquire", ["name" => "leaked", "token" => "a", "bound" => true]); echo coatcheck_call("server.status")["locks"];',
    'throw.php' => '
        class Throwing extends SessionHandler
        {
            public function read($id): string|false
            {
                parent::read($id);
                throw new Exception("read failed");
            }
        }
        session_set_save_handler(new Throwing(), false);
        session_id("throwing");
        try {
            session_start();
        } catch (Exception $e) {
            echo $e->getMessage();
        }',
    'after.php' => 'session_id("throwing"); session_start(); echo "started"; session_abort();',
]);
echo $server->request('/leak.php'), "\n";
wait_until(fn () => $daemon->countLocks() === 0, 'the leaked lock to be released');
echo $server->request('/throw.php'), "\n";
wait_until(fn () => $daemon->countLocks() === 0, 'the session lock to be released');
echo check_no_timeout(function () use ($server) {
    echo $server->request('/after.php'), "\n";
}), "\n";
wait_until(fn () => $daemon->status()['connections'] === 2, 'only the worker and the status query to be connected');
?>
--EXPECT--
1
read failed
started
no timeout
