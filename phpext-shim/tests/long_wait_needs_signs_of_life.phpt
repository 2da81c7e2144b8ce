--TEST--
A wait that is longer than the time limit goes on while the daemon answers pings, and ends when it does not
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';

/** What becomes of a wait whose daemon answers so many pings and then, perhaps, the wait. */
function wait_through(int $pings, bool $answers, int $timeout_ms): string
{
    ini_set('coatcheck.timeout_ms', (string) $timeout_ms);
    $wait = null;
    $fake = new FakeDaemon(function (array $request) use (&$wait, &$pings, $answers) {
        $wait ??= $request;
        return match (true) {
            $request[2] !== 'server.ping' => '',
            $pings-- > 0 => FakeDaemon::result($request, true),
            $answers => FakeDaemon::result($wait, 'waited') . FakeDaemon::result($request, true),
            default => '',
        };
    });
    try {
        $said = coatcheck_call('kv.wait', ['key' => 'k', 'timeout_ms' => PATIENCE_S * 1000]);
    } catch (Coatcheck\TimeoutException $e) {
        $said = preg_replace('~^.*: |\d+ ms~', '', $e->getMessage());
    }
    $sent = fn () => count(array_keys($fake->methods(), 'server.ping', true));
    if ($said !== 'waited') {
        wait_until(fn () => $sent() > 1, 'a ping after the time limit');
        return $said;
    }
    // the answer to the last ping is still unread, and must not be taken for that to the next call
    return "$said, {$sent()} pings, " . json_encode(coatcheck_call('server.ping'));
}

$said = wait_through(3, true, 400);
// a busy machine may stop the fake for longer than so short a limit
echo $said === 'waited, 4 pings, true' ? $said : wait_through(3, true, PATIENCE_S * 250), "\n";
echo wait_through(0, false, 400), "\n";
?>
--EXPECT--
waited, 4 pings, true
no response within ; the daemon is hung or overloaded
