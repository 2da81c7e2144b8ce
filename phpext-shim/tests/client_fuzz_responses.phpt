--TEST--
Randomly corrupted responses cause no crash or leak, and the client recovers
--FILE--
<?php
/*
 * tools/ci/fuzz.sh runs this test with other values of COATCHECK_FUZZ_ROUNDS and COATCHECK_FUZZ_SEED.
 */
require __DIR__ . '/fake_daemon.inc';

$rounds = (int) (getenv('COATCHECK_FUZZ_ROUNDS') ?: 400);
$seed = (int) (getenv('COATCHECK_FUZZ_SEED') ?: 20261);
new FakeServer(<<<'PHP'
    const HOLDER = ['pid' => 7, 'sapi' => 'fpm', 'route' => '/a.php', 'held_ms' => 5];
    const OPENED = ['data' => 'n|i:1;', 'found' => true, 'fencing_token' => 7, 'locked' => true, 'waited_ms' => 0, 'holder' => HOLDER];

    function valid_response(array $request): string
    {
        return match (mt_rand(0, 6)) {
            0 => FakeDaemon::error($request, 'busy', 'someone has it', ['reason' => 'wait_timeout', 'holder' => HOLDER]),
            1 => FakeDaemon::error($request, 'refused', 'no', ['reason' => 'superseded']),
            2 => FakeDaemon::result($request, OPENED),
            3 => FakeDaemon::result($request, ['stored' => true, 'released' => true]),
            4 => FakeDaemon::result($request, [0, ['a', 'b', str_repeat('c', 300)], null, 15, -1, true]),
            5 => FakeDaemon::result($request, mt_rand(-70000, 70000)),
            6 => FakeDaemon::result($request, str_repeat('x', mt_rand(0, 70000))),
        };
    }

    /** Mutates a frame. Half of the time, the length prefix is corrected afterwards. */
    function corrupt(string $frame): string
    {
        for ($i = mt_rand(1, 4); $i > 0 && $frame !== ''; $i--) {
            $at = mt_rand(0, min(200, strlen($frame) - 1));
            $frame = match (mt_rand(0, 4)) {
                0 => substr_replace($frame, chr(mt_rand(0, 255)), $at, 1),
                1 => substr($frame, 0, $at + 1),
                2 => substr_replace($frame, chr(mt_rand(0xc0, 0xdf)) . seeded_bytes(mt_rand(0, 9)), $at, 0),
                3 => substr_replace($frame, substr($frame, $at, mt_rand(1, 30)), mt_rand(0, $at), 0),
                4 => substr_replace($frame, '', $at, mt_rand(1, 9)),
            };
        }
        return mt_rand(0, 1) === 0 ? $frame : pack('N', strlen($body = substr($frame, 4))) . $body;
    }

    function seeded_bytes(int $length): string
    {
        return implode('', array_map(fn () => chr(mt_rand(0, 255)), range(0, $length)));
    }

    // Corrupt every response, except to hello and to requests for the key "valid".
    mt_srand($seed);
    while (true) {
        $stream = stream_socket_accept($server, -1);
        while (($message = Wire::read($stream)) !== null) {
            if ($message[2] === 'hello') {
                fwrite($stream, FakeDaemon::result($message, FakeDaemon::HELLO));
            } elseif (($message[3]['key'] ?? '') === 'valid') {
                fwrite($stream, FakeDaemon::result($message, 'valid'));
            } elseif ($message[0] === 0) {
                @fwrite($stream, corrupt(valid_response($message)));
                break; // disconnect, or the client would wait for the rest of a truncated frame
            }
        }
        fclose($stream);
    }
    PHP, ['seed' => $seed]);
use_coatcheck_sessions();

$calls = [
    fn () => coatcheck_kv_get('k'),
    fn () => coatcheck_call('session.open', ['id' => 'x']),
    fn () => increment('k'),
    fn () => coatcheck_pipeline([['kv.get', ['key' => 'a']], ['kv.get', ['key' => 'b']]]),
    fn () => ephpm_kv_ttl('k'),
    fn () => ephpm_kv_exists('k'),
    fn () => coatcheck_kv_mget(['a', 'b']),
    fn () => [start_session('fuzz'), session_write_close()],
    fn () => [start_session('fuzz'), session_destroy()],
];
$memory = memory_get_usage();
$successes = $errors = 0;
for ($i = 0; $i < $rounds; $i++) {
    try {
        @$calls[$i % count($calls)]();
        $successes++;
    } catch (Coatcheck\Exception) {
        $errors++;
    }
    if (session_status() === PHP_SESSION_ACTIVE) {
        @session_abort();
    }
    $_SESSION = [];
    if ($i % 10 === 0 && coatcheck_kv_get('valid') !== 'valid') {
        exit("did not recover after response $i of seed $seed\n");
    }
}
gc_collect_cycles();
echo $successes > 0 && $errors > 0 ? "successes and errors\n" : "$successes successes, $errors errors\n";
echo memory_get_usage() - $memory < 100_000 ? "memory bounded\n" : "memory grew\n";
?>
--EXPECT--
successes and errors
memory bounded
