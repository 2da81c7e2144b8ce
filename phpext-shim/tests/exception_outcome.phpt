--TEST--
isOutcomeUnknown() is true only if the request may have been executed
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$fake = new FakeDaemon(<<<'PHP'
    fn (array $request) =>
        $request[3]['key'] === 'disconnect' ? null : FakeDaemon::error($request, $request[3]['key'], 'message')
    PHP);

function print_outcome(string $key): void
{
    try {
        increment($key);
    } catch (Coatcheck\ExceptionInterface $e) {
        echo "$key: ", json_encode($e->isOutcomeUnknown()), "\n";
    }
}
foreach (['refused', 'unreachable', 'disconnect'] as $key) {
    print_outcome($key);
}
ini_set('coatcheck.socket', temp_dir() . '/missing.sock');
print_outcome('not sent');
?>
--EXPECT--
refused: false
unreachable: true
disconnect: true
not sent: false
