<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\BusyException;
use Coatcheck\Client\Codec\Decoder;
use Coatcheck\Client\Codec\Encoder;
use Coatcheck\Client\Codec\MalformedMessageException;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Client\Transport\RequestBatch;
use Coatcheck\Exception as CoatcheckException;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\TestCase;

/**
 * Tests the MessagePack decoder and the encoder, including the shared protocol test vectors.
 */
final class CodecTest extends TestCase
{
    private const FILE = __DIR__ . '/Fixtures/messages.json';

    /** @dataProvider vectors */
    #[DataProvider('vectors')]
    public function testFrame(array $vector): void
    {
        ['method' => $method, 'params' => $params] = $vector['request'];
        self::assertSame($vector['request_hex'], bin2hex(RequestBatch::encodeRequest(1, $method, self::decodeHexFields($params))));

        $frame = hex2bin($vector['response_hex']);
        self::assertSame(strlen($frame) - 4, unpack('N', $frame)[1]);
        $error = $vector['error'] ?? null;
        $response = [1, 1, $error, $error === null ? self::decodeHexFields($vector['result']) : null];
        self::assertSame($response, (new Decoder())->decode(substr($frame, 4)));
        if ($error !== null) {
            self::assertSame($error[2]['reason'] ?? '', ExceptionFactory::fromResponse('/socket', $method, $error)->getReason());
        }
    }

    /** @return iterable<string, array{array<string, mixed>}> */
    public static function vectors(): iterable
    {
        foreach (json_decode(file_get_contents(self::FILE), true, 64, JSON_THROW_ON_ERROR) as $vector) {
            yield $vector['name'] => [$vector];
        }
    }

    /** The daemon may be upgraded before this package. */
    public function testUnknownErrorCodeUsesBaseException(): void
    {
        $unknown = ExceptionFactory::fromResponse('/socket', 'kv.get', ['future', 'new error', []]);
        self::assertSame(CoatcheckException::class, $unknown::class);
        self::assertSame('coatcheck at /socket: kv.get: new error', $unknown->getMessage());
        $known = ExceptionFactory::fromResponse('/socket', 'lock.acquire', ['busy', 'held', []]);
        self::assertInstanceOf(BusyException::class, $known);
    }

    public function testIntegersRoundTrip(): void
    {
        $edges = [0, 31, 32, 127, 128, 255, 256, 32767, 32768, 65535, 65536, 2 ** 31, 2 ** 32, PHP_INT_MAX];
        foreach ([...$edges, ...array_map(static fn (int $n) => -$n, $edges), PHP_INT_MIN, -33, -129] as $number) {
            self::assertSame($number, (new Decoder())->decode(Encoder::encode($number)));
        }
    }

    public function testIntegersUseTheirShortestForm(): void
    {
        $encodings = [
            0 => '00', 127 => '7f', 128 => 'cc80', 255 => 'ccff', 256 => 'cd0100', 65535 => 'cdffff',
            65536 => 'ce00010000', 2 ** 32 - 1 => 'ceffffffff', 2 ** 32 => 'cf0000000100000000',
            PHP_INT_MAX => 'cf7fffffffffffffff', -1 => 'ff', -32 => 'e0', -33 => 'd0df', -128 => 'd080',
            -129 => 'd1ff7f', -32768 => 'd18000', -32769 => 'd2ffff7fff', -2 ** 31 => 'd280000000',
            -2 ** 31 - 1 => 'd3ffffffff7fffffff', PHP_INT_MIN => 'd38000000000000000',
        ];
        foreach ($encodings as $number => $hex) {
            self::assertSame($hex, bin2hex(Encoder::encode($number)));
        }
    }

    public function testValuesRoundTrip(): void
    {
        $values = [
            null, true, false, 1.5, -0.25, '', "\0\xff", str_repeat('x', 70_000), [], [1, [2, ['a' => null]]],
            ['k' => 'v'] + array_fill(100, 20, 'n'), range(1, 70_000),
        ];
        foreach ($values as $value) {
            self::assertSame($value, (new Decoder())->decode(Encoder::encode($value)));
        }
    }

    /** Corrupt input either decodes or throws. It never causes a PHP error or an infinite loop. */
    public function testHandlesCorruptInput(): void
    {
        mt_srand(1);
        $decoded = 0;
        foreach (json_decode(file_get_contents(self::FILE), true) as $vector) {
            $body = substr(hex2bin($vector['response_hex']), 4);
            for ($iteration = 0; $iteration < 200; $iteration++) {
                $corrupt = $iteration < strlen($body) ? substr($body, 0, $iteration) : $body;
                if ($iteration >= strlen($body)) {
                    $corrupt[mt_rand(0, strlen($body) - 1)] = chr(mt_rand(0, 255));
                }
                try {
                    (new Decoder())->decode($corrupt);
                    $decoded++;
                } catch (MalformedMessageException $malformed) {
                    self::assertNotSame('', $malformed->getMessage());
                }
            }
        }
        self::assertGreaterThan(0, $decoded);
    }

    public function testRejectsMessagesExceedingMemoryLimit(): void
    {
        $bombs = [
            'nils' => ["\xdd", "\xc0"],
            'empty lists' => ["\xdd", "\x90"],
            'lists of one' => ["\xdd", "\x91\xc0"],
            'maps of one' => ["\xdd", "\x81\xa0\xc0"],
            'array16 lists' => ["\xdd", "\xdc\0\x08\1\2\3\4\5\6\7\xff"],
            'map16 and map32 maps' => ["\xdd", "\xde\0\1\xa0\xdf\0\0\0\1\xa1k\xcc\x80"],
            'short strings' => ["\xdd", "\xa1x"],
            'short bytes' => ["\xdd", "\xc4\1x"],
            'a map' => ["\xdf", "\xa1xx"],
        ];
        $before = ini_get('memory_limit');
        foreach ($bombs as $name => [$type, $value]) {
            $count = intdiv(4 << 20, strlen($value));
            $bytes = $type . pack('N', $count) . str_repeat($value, $count);
            ini_set('memory_limit', (memory_get_usage() >> 10) + (64 << 10) . 'K');
            try {
                $exception = Thrown::by(static fn () => (new Decoder())->decode($bytes), MalformedMessageException::class);
            } finally {
                ini_set('memory_limit', $before);
            }
            self::assertMatchesRegularExpression('/the (59|60) MB left under memory_limit/', $exception->getMessage(), $name);
        }
    }

    public function testLargeMessagesRoundTrip(): void
    {
        $values = [
            'text' => str_repeat("\x80\xdf\xff\xff\xff\xff", 1 << 20),
            'short' => array_map(strval(...), range(1, 100_000)),
            'integers' => range(-100_000, 100_000, 7),
            'floats' => array_fill(0, 1000, 0.5),
            'long' => array_fill(0, 5, str_repeat('y', 300)),
            'maps' => array_fill(0, 10_000, ['key' => true, 'list' => [null, [1.5]]]),
            'map' => array_combine(array_map(static fn (int $n) => "k$n", range(1, 70_000)), range(1, 70_000)),
        ];
        $bytes = Encoder::encode($values);
        $before = ini_get('memory_limit');
        try {
            foreach (['-1', '1G', '384M'] as $limit) {
                ini_set('memory_limit', $limit);
                self::assertTrue($values === (new Decoder())->decode($bytes));
            }
        } finally {
            ini_set('memory_limit', $before);
        }
    }

    public function testTruncatedLargeMessageIsMalformed(): void
    {
        $bytes = Encoder::encode([str_repeat('x', 2 << 20), 300]);
        foreach ([strlen($bytes) - 1, strlen($bytes) - 2, 2 << 20] as $length) {
            $exception = Thrown::by(static fn () => (new Decoder())->decode(substr($bytes, 0, $length)), MalformedMessageException::class);
            self::assertStringNotContainsString('memory_limit', $exception->getMessage());
        }
    }

    private static function decodeHexFields(mixed $value): mixed
    {
        if (!is_array($value)) {
            return $value;
        }
        return array_keys($value) === ['$hex'] ? hex2bin($value['$hex']) : array_map(self::decodeHexFields(...), $value);
    }
}
