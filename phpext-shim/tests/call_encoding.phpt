--TEST--
Parameters are encoded in their shortest MessagePack form, on both sides of every size boundary
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
// Responds with the length and the first bytes of the encoded parameter "v".
new FakeServer(<<<'PHP'
    $stream = stream_socket_accept($server, -1);
    fwrite($stream, FakeDaemon::result(Wire::read($stream), FakeDaemon::HELLO));
    while (strlen($prefix = stream_get_contents($stream, 4)) === 4) {
        $frame = stream_get_contents($stream, unpack('N', $prefix)[1]);
        $value = explode("\xa4echo\x81\xa1v", $frame, 2)[1];
        fwrite($stream, FakeDaemon::result([0, ord($frame[2])], strlen($value) . ' ' . bin2hex(substr($value, 0, 9))));
    }
    PHP);

$map = fn (int $count) => array_fill(10000, $count, null);
$values = [
    null, false, true, 1.5,
    127, 128, 255, 256, 65535, 65536, 2 ** 32 - 1, 2 ** 32, PHP_INT_MAX,
    -32, -33, -128, -129, -32768, -32769, -2 ** 31, -2 ** 31 - 1, PHP_INT_MIN,
    ...array_map(fn (int $length) => str_repeat('x', $length), [0, 31, 32, 255, 256, 65535, 65536]),
    ...array_map(fn (int $count) => array_fill(0, $count, 1), [0, 15, 16, 65535, 65536]),
    ...array_map($map, [15, 16, 65535, 65536]),
];
foreach ($values as $value) {
    echo coatcheck_call('echo', ['v' => $value]), "\n";
}
?>
--EXPECT--
1 c0
1 c2
1 c3
9 cb3ff8000000000000
1 7f
2 cc80
2 ccff
3 cd0100
3 cdffff
5 ce00010000
5 ceffffffff
9 cf0000000100000000
9 cf7fffffffffffffff
1 e0
2 d0df
2 d080
3 d1ff7f
3 d18000
5 d2ffff7fff
5 d280000000
9 d3ffffffff7fffffff
9 d38000000000000000
1 a0
32 bf7878787878787878
34 d92078787878787878
257 d9ff78787878787878
259 da0100787878787878
65538 daffff787878787878
65541 db0001000078787878
1 90
16 9f0101010101010101
19 dc0010010101010101
65538 dcffff010101010101
65541 dd0001000001010101
106 8fa53130303030c0a5
115 de0010a53130303030
458748 deffffa53130303030
458757 df00010000a5313030
