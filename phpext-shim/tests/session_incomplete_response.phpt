--TEST--
A response that lacks a required field fails the read instead of yielding an empty session
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$fake = new FakeDaemon(<<<'PHP'
    function (array $request) {
        if ($request[2] !== 'session.open') {
            return FakeDaemon::session($request);
        }
        $result = ['data' => new Bin('n|i:1;'), 'found' => true, 'fencing_token' => 7, 'locked' => true];
        unset($result[strtr($request[3]['id'], '-', '_')]);
        return FakeDaemon::result($request, $result);
    }
    PHP);
use_coatcheck_sessions();
foreach (['data', 'found', 'fencing-token', 'locked', 'nothing'] as $missing) {
    echo "$missing missing: ", @start_session($missing) ? json_encode($_SESSION) : 'failed', "\n";
    session_abort();
}
?>
--EXPECT--
data missing: failed
found missing: failed
fencing-token missing: failed
locked missing: failed
nothing missing: {"n":1}
