--TEST--
A connection's first request also outlasts the listener of a dying daemon
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';

/** Starts a daemon that drops the handshakes in $dropped, counted from 1, and the first $lost requests. */
function count_attempts(array $dropped, int $lost): string
{
    $fake = new FakeDaemon(
        <<<'PHP'
        function (array $request) use ($lost) {
            static $requests = 0;
            return ++$requests <= $lost ? null : FakeDaemon::result($request, 'served');
        }
        PHP,
        ['dropped' => $dropped, 'lost' => $lost],
        <<<'PHP'
        function () use ($dropped) {
            static $hellos = 0;
            return in_array(++$hellos, $dropped, true) ? null : FakeDaemon::HELLO;
        }
        PHP
    );
    try {
        $result = coatcheck_kv_get('k');
    } catch (Coatcheck\ConnectionException) {
        $result = 'failed';
    }
    return "$result after " . count($fake->params('hello')) . " attempts\n";
}

ini_set('coatcheck.connect_timeout_ms', (string) (TIMEOUT_S * 1000));
echo 'dies after the handshake: ', count_attempts([2], 1);
echo 'dies before the handshake: ', count_attempts([1, 2], 0);
ini_set('coatcheck.connect_timeout_ms', '100');
echo 'never recovers: ', count_attempts(range(1, 100), 0);
?>
--EXPECTF--
dies after the handshake: served after 3 attempts
dies before the handshake: served after 3 attempts
never recovers: failed after %d attempts
