--TEST--
A pipeline is retried while the daemon restarts, unless a part of it was executed
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$reasonsFile = temp_dir() . '/reasons'; // why the next requests are refused; null executes one
$fake = new FakeDaemon(<<<'PHP'
    function (array $request) use ($reasonsFile) {
        static $executed = 0;
        $reasons = json_decode(file_get_contents($reasonsFile));
        $reason = array_shift($reasons);
        file_put_contents($reasonsFile, json_encode($reasons));
        return $reason === null
            ? FakeDaemon::result($request, ++$executed)
            : FakeDaemon::error($request, 'unavailable', "the daemon is $reason", ['reason' => $reason]);
    }
    PHP, ['reasonsFile' => $reasonsFile]);

function send_pipeline(string $title, array $reasons): void
{
    file_put_contents($GLOBALS['reasonsFile'], json_encode($reasons));
    try {
        $responses = coatcheck_pipeline([['kv.incr_by', ['key' => 'a']], ['kv.incr_by', ['key' => 'b']]]);
    } catch (Coatcheck\UnavailableException $e) { // the deadline has passed during an attempt
        $responses = [$e, $e];
    }
    echo "$title: ", implode(' ', array_map(fn ($r) => is_object($r) ? $r->getReason() : $r, $responses)), "\n";
}

send_pipeline('restart', ['stopping', 'stopping', 'starting', 'starting', 'starting', 'starting']);
send_pipeline('first refused', ['stopping', null]);
send_pipeline('last refused', [null, 'starting']);
send_pipeline('retry partly refused', ['starting', 'starting', null, 'starting']);
send_pipeline('outage', ['no_quorum', 'no_quorum']);
ini_set('coatcheck.timeout_ms', (string) SHORT_TIMEOUT_MS);
send_pipeline('timeout', array_fill(0, 1000, 'starting'));
?>
--EXPECT--
restart: 1 2
first refused: stopping 3
last refused: 4 starting
retry partly refused: 5 starting
outage: no_quorum no_quorum
timeout: starting starting
