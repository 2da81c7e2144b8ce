--TEST--
Requests and responses match the shared protocol vectors
--FILE--
<?php
require __DIR__ . '/fake_daemon.inc';
$vectors = json_decode(file_get_contents(getenv('COATCHECK_SOURCE') . '/tests/internal/vectors/messages.json'), true);

function decode_hex_values(mixed $value): mixed
{
    if (!is_array($value)) {
        return $value;
    }
    return isset($value['$hex']) || $value === ['$hex' => ''] ? hex2bin($value['$hex']) : array_map(decode_hex_values(...), $value);
}
$count = 0;
foreach ($vectors as $vector) {
    // A new connection per vector keeps request IDs within one byte.
    $fake = new FakeDaemon(
        'fn (array $request) => Wire::replaceId($response, $request[1])',
        ['response' => hex2bin($vector['response_hex'])]
    );
    try {
        $result = coatcheck_call($vector['request']['method'], decode_hex_values($vector['request']['params']));
    } catch (Coatcheck\Exception $e) {
        $result = [$e->getReason(), $e->getDetails()];
    }
    $expected = isset($vector['error'])
        ? [$vector['error'][2]['reason'] ?? '', $vector['error'][2]]
        : decode_hex_values($vector['result']);
    $sent = $fake->frames()[1];
    $count += $result === $expected && $sent === Wire::replaceId(hex2bin($vector['request_hex']), ord($sent[6]));
    if ($result !== $expected) {
        echo $vector['name'], ': ', var_export($result, true), "\n";
    }
    if ($sent !== Wire::replaceId(hex2bin($vector['request_hex']), ord($sent[6]))) {
        echo $vector['name'], ': sent ', bin2hex($sent), "\n";
    }
    $fake->kill();
}
echo $count === count($vectors) && $count > 30 ? "all\n" : "$count of " . count($vectors) . "\n";
?>
--EXPECT--
all
