<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Codec\Encoder;
use Coatcheck\Client\Exception\ConnectionException;
use Coatcheck\Client\Exception\ProtocolException;
use Coatcheck\Client\Exception\RefusedException;
use Coatcheck\Client\Exception\TimeoutException;
use Coatcheck\Client\Exception\UnavailableException;
use Coatcheck\Client\Tests\Support\BadPeer;
use Coatcheck\Tests\Packages\Thrown;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\Attributes\TestWith;
use PHPUnit\Framework\TestCase;

/**
 * The stream transport with a peer that sends wrong answers, hangs or disconnects.
 */
final class BadPeerTest extends TestCase
{
    private BadPeer $peer;

    protected function tearDown(): void
    {
        unset($this->peer); // PHPUnit keeps this object until the end
    }

    /** @dataProvider lies */
    #[DataProvider('lies')]
    public function testALieClosesTheConnection(string $codec, string $lie): void
    {
        $this->peer(static function ($connection, int $count) use ($lie): string {
            $id = BadPeer::readId($connection);
            return $count === 0 ? strtr($lie, ['{id}' => pack('N', $id)]) : BadPeer::answer($id, 'true');
        });
        $client = $this->client($codec);
        $memory = memory_get_usage();
        $failure = Thrown::by(static fn () => $client->get('key'), ProtocolException::class);
        self::assertStringContainsString($this->peer->socket, $failure->getMessage());
        self::assertLessThan(1 << 20, memory_get_usage() - $memory);
        self::assertSame('true', $client->get('key'), 'a new connection serves the next request');
    }

    /** @return iterable<string, array{string, string}> */
    public static function lies(): iterable
    {
        $lies = [
            'a length beyond every limit' => "\xff\xff\xff\xff",
            'a length just beyond the limit' => pack('N', 65536 + 65536 + 1),
            'an empty frame' => pack('N', 0),
            'no MessagePack' => BadPeer::frame("\xc1\xc1\xc1"),
            'a list longer than its frame' => BadPeer::frame("\xdd\x7f\xff\xff\xff"),
            'a map longer than its frame' => BadPeer::frame("\xdf\x7f\xff\xff\xff"),
            'bytes longer than their frame' => BadPeer::frame("\x94\x01\x01\xc0\xc6\x7f\xff\xff\xff"),
            'nested without an end' => BadPeer::frame(str_repeat("\x91", 60000)),
            'a request' => BadPeer::frame("\x94\x00\x01\xa4ping\x80"),
            'a number' => BadPeer::frame("\x01"),
            'a list of three' => BadPeer::frame("\x93\x01\x01\xc0"),
            'an answer to a question that nobody asked' => BadPeer::answer(0x7ffffff0, 'theirs'),
            'an answer with a text as id' => BadPeer::frame("\x94\x01\xa1x\xc0\xc0"),
        ];
        foreach (['plain', 'auto'] as $codec) {
            foreach ($lies as $name => $lie) {
                yield "$name ($codec)" => [$codec, $lie];
            }
        }
        yield 'an error that is none' => ['plain', BadPeer::frame("\x94\x01\xce{id}\xa4oops\xc0")];
        yield 'a second answer' => ['plain', BadPeer::answer(0, null)];
        $integer = "\xcf" . str_repeat("\xff", 8);
        yield 'an integer above 2^63' => ['plain', "\0\0\0\x11\x94\x01\xce{id}\xc0$integer"];
    }

    public function testAnAnswerInManyPiecesIsPutTogether(): void
    {
        $this->peer(static function ($connection): string {
            foreach (str_split(BadPeer::answer(BadPeer::readId($connection), str_repeat('x', 300))) as $byte) {
                fwrite($connection, $byte);
            }
            return '';
        });
        self::assertSame(str_repeat('x', 300), $this->client()->get('key'));
    }

    public function testNoAnswerInTimeIsATimeoutAndALateOneIsNeverTaken(): void
    {
        $this->peer(static function ($connection, int $count): string {
            $id = BadPeer::readId($connection);
            if ($count === 0) {
                usleep(1_500_000); // late
            }
            return BadPeer::answer($id, "answer $count");
        });
        $failure = $this->timeoutOf(fn () => $this->client(timeout: 1.0)->set('key', 'v'), 1.0);
        self::assertStringContainsString('whether it was carried out is unknown', $failure->getMessage());
        self::assertSame('answer 1', $this->client()->get('key'));
    }

    public function testAPeerThatReadsNothingEndsAWriteAtItsDeadline(): void
    {
        $this->peer(static function ($connection): void {
            fread($connection, 1);
            sleep(30); // until the test kills it
        });
        $calls = array_fill(0, 100, ['kv.set', ['key' => 'k', 'value' => str_repeat('x', 60_000)]]);
        $this->timeoutOf(fn () => $this->client(timeout: 1.0)->pipeline($calls), 1.0);
    }

    public function testAPeerThatDripsBytesDoesNotExtendTheDeadline(): void
    {
        $this->peer(static function ($connection): void {
            BadPeer::readId($connection);
            fwrite($connection, pack('N', 1000));
            while (@fwrite($connection, "\xc0") === 1) {
                usleep(20_000);
            }
        });
        $this->timeoutOf(fn () => $this->client(timeout: 0.3)->get('key'), 0.3);
    }

    /** The kernel can close a killed daemon's connections before the socket on which it listens. */
    public function testAKilledDaemonsSocketCanAcceptOneMoreConnection(): void
    {
        $this->peer(static function ($connection, int $count): ?string {
            if ($count === 1) {
                return null;
            }
            fwrite($connection, BadPeer::greeting($connection));
            fwrite($connection, BadPeer::answer(BadPeer::readId($connection), "answer $count"));
            return $count === 0 && BadPeer::readId($connection) ? null : '';
        }, greets: false);
        $client = $this->client();
        self::assertSame('answer 0', $client->get('key'));
        self::assertSame('answer 2', $client->get('key'));
    }

    /** A session write is sent twice. When the second is refused, the first may have been done. */
    public function testARefusalAfterABrokenAttemptIsNoProofThatNothingWasDone(): void
    {
        $this->peer(static function ($connection, int $count): ?string {
            $answer = [1, BadPeer::readId($connection), ['refused', 'no', ['reason' => 'superseded']], null];
            return $count > 0 ? BadPeer::frame(Encoder::encode($answer)) : null;
        });
        $commit = fn () => $this->client()->commitSession('session', 7, 'data', 60.0, 'token');
        self::assertTrue(Thrown::by($commit, RefusedException::class)->outcomeIsUnknown());
    }

    /** @dataProvider floods */
    #[DataProvider('floods')]
    public function testAFloodWhileALargeRequestGoesOutIsRefused(string $flood): void
    {
        $this->peer(static function ($connection) use ($flood): void {
            fread($connection, 1);
            while (@fwrite($connection, $flood) === strlen($flood)) {
                continue;
            }
        }, maxFrame: 16 << 20);
        $failure = Thrown::by(fn () => $this->client()->set('key', str_repeat('x', 8 << 20)), ProtocolException::class);
        self::assertStringContainsString($this->peer->socket, $failure->getMessage());
        self::assertStringContainsString('more than the answer', $failure->getMessage());
        self::assertTrue($failure->outcomeIsUnknown());
    }

    /** @return iterable<string, array{string}> */
    public static function floods(): iterable
    {
        yield 'of zeros' => [str_repeat("\0", 1 << 20)];
        yield 'of answers that nobody asked for' => [str_repeat(BadPeer::answer(0x7ffffff0, true), 1000)];
        yield 'of a frame that is too long' => [str_repeat("\x7f", 1 << 20)];
    }

    /**
     * @testWith ["plain"]
     *           ["auto"]
     */
    #[TestWith(['plain'])]
    #[TestWith(['auto'])]
    public function testAnAnswerThatWouldExhaustTheMemoryIsRefused(string $codec): void
    {
        $this->peer(static function ($connection): string {
            $nils = "\xdd" . pack('N', 15 << 20) . str_repeat("\xc0", 15 << 20);
            return BadPeer::frame("\x94\x01\xce" . pack('N', BadPeer::readId($connection)) . "\xc0$nils");
        }, maxFrame: 16 << 20);
        $failure = Thrown::by(fn () => $this->client($codec)->get('key'), ProtocolException::class);
        self::assertStringContainsString('failed to decode the response: its values do not fit', $failure->getMessage());
    }

    /** @dataProvider requests */
    #[DataProvider('requests')]
    public function testWhatIsLostInTheMiddleIsSentAgainOnlyWhereThatDoesNoHarm(callable $ask, bool $isSentAgain): void
    {
        $this->peer(static function ($connection, int $count): ?string {
            $id = BadPeer::readId($connection);
            return $count > 0 ? BadPeer::answer($id, ['fence' => 1, 'waited_ms' => 0]) : null;
        });
        if ($isSentAgain) {
            self::assertNotNull($ask($this->client()));
        } else {
            self::assertTrue(Thrown::by(fn () => $ask($this->client()), ConnectionException::class)->outcomeIsUnknown());
        }
    }

    /** @return array<string, array{callable, bool}> */
    public static function requests(): array
    {
        return [
            'kv.ttl' => [static fn (Client $c) => $c->call('kv.ttl', ['key' => 'k']), true],
            'lock.acquire' => [static fn (Client $c) => $c->acquireLock('l', 'token', 10.0), true],
            'kv.set' => [static fn (Client $c) => $c->set('k', 'v'), false],
            'kv.incr_by' => [static fn (Client $c) => $c->incrBy('k'), false],
            'lock.release' => [static fn (Client $c) => $c->releaseLock('l', 'token'), false],
            'a pipeline with one that does harm' => [
                static fn (Client $c) => $c->pipeline([['kv.ttl', ['key' => 'k']], ['kv.incr_by', ['key' => 'k']]]),
                false,
            ],
        ];
    }

    public function testOneSecondTryAndNoMore(): void
    {
        $tries = tempnam((string) getenv('COATCHECK_TEST_DIR'), 'tries');
        $this->peer(static function ($connection) use ($tries): void {
            BadPeer::readId($connection);
            file_put_contents($tries, 'x', FILE_APPEND);
        });
        $failure = Thrown::by(fn () => $this->client()->get('key'), ConnectionException::class);
        self::assertStringContainsString('closed the connection before it answered', $failure->getMessage());
        self::assertSame('xx', file_get_contents($tries));
    }

    /**
     * @testWith ["stopping", 2]
     *           ["starting", 15]
     */
    #[TestWith(['stopping', 2])]
    #[TestWith(['starting', 15])]
    public function testADaemonThatStopsOrStartsIsAskedAgain(string $reason, int $times): void
    {
        $this->peer(static function ($connection, int $count) use ($reason, $times): string {
            $id = BadPeer::readId($connection);
            return $count < $times ? self::unavailable($id, $reason) : BadPeer::answer($id, true);
        });
        // Nothing was carried out, so even this is sent again.
        self::assertTrue($this->client()->set('key', 'v'));
    }

    public function testADaemonThatStopsIsNotAskedAgainWhenOthersOfThePipelineMayBeDone(): void
    {
        $this->peer(static fn ($connection): string => self::unavailable(BadPeer::readId($connection), 'stopping')
            . BadPeer::answer(BadPeer::readId($connection), 1));
        [$first, $second] = $this->client()->pipeline([['kv.incr_by', ['key' => 'a']], ['kv.incr_by', ['key' => 'b']]]);
        self::assertInstanceOf(UnavailableException::class, $first);
        self::assertFalse($first->outcomeIsUnknown());
        self::assertSame(1, $second);
    }

    public function testWhoeverHoldsALockStaysWithTheDaemonThatKnowsIt(): void
    {
        $this->peer(static function ($connection): string {
            fwrite($connection, BadPeer::answer(BadPeer::readId($connection), ['fence' => 1, 'waited_ms' => 0]));
            return self::unavailable(BadPeer::readId($connection), 'undecided');
        });
        $client = $this->client();
        $client->acquireLock('name', 'token', 30.0, bound: true);
        Thrown::by(static fn () => $client->get('key'), UnavailableException::class);
    }

    /**
     * @testWith [3, true]
     *           [2, false]
     */
    #[TestWith([3, true])]
    #[TestWith([2, false])]
    public function testAWaitGoesOnAsLongAsPingsAreAnswered(int $pings, bool $isAnswered): void
    {
        $this->peer(static function ($connection) use ($pings, $isAnswered): string {
            $wait = BadPeer::readId($connection);
            for ($i = 0; $i < $pings; $i++) {
                fwrite($connection, BadPeer::answer(BadPeer::readId($connection), true));
            }
            $last = BadPeer::readId($connection);
            if (!$isAnswered) {
                return '';
            }
            fwrite($connection, BadPeer::answer($wait, 'waited') . BadPeer::answer($last, true));
            return BadPeer::answer(BadPeer::readId($connection), 'next');
        });
        $client = $this->client(timeout: 2.0);
        $wait = static fn () => $client->call('kv.wait', ['key' => 'k', 'timeout_ms' => 60_000]);
        if ($isAnswered) {
            self::assertSame('waited', $wait());
            self::assertSame('next', $client->get('key'));
        } else {
            Thrown::by($wait, TimeoutException::class);
        }
    }

    public function testAnotherVersionOfTheProtocolSaysSo(): void
    {
        $this->peer(static fn ($connection): string => BadPeer::frame(
            Encoder::encode([1, BadPeer::readId($connection), ['protocol', 'speaks version 2', []], null])
        ), greets: false);
        $failure = Thrown::by(fn () => $this->client()->ping(), ProtocolException::class);
        self::assertStringContainsString("{$this->peer->socket}: hello: speaks version 2", $failure->getMessage());
    }

    public function testALimitThatNoDaemonHasIsNotBelieved(): void
    {
        foreach ([PHP_INT_MAX, (256 << 20) + 1, 0, -1, PHP_INT_MIN, 1e300, NAN, '65536', true, null, [65536]] as $limit) {
            $this->peer(static fn ($connection) => BadPeer::answer(BadPeer::readId($connection), 'value'), maxFrame: $limit);
            $failure = Thrown::by(fn () => $this->client()->get('key'), ProtocolException::class);
            self::assertStringContainsString('the answer to hello names no max_frame', $failure->getMessage());
        }
    }

    private static function unavailable(int $id, string $reason): string
    {
        return BadPeer::frame(Encoder::encode([1, $id, ['unavailable', 'no', ['reason' => $reason]], null]));
    }

    /** Asserts that the time limit ended the request, and not the end of the peer after 30 s. */
    private function timeoutOf(callable $act, float $seconds): TimeoutException
    {
        $began = microtime(true);
        $failure = Thrown::by($act, TimeoutException::class);
        $took = microtime(true) - $began;
        self::assertTrue($failure->outcomeIsUnknown());
        self::assertGreaterThanOrEqual($seconds - 0.01, $took);
        self::assertLessThan($seconds + 15, $took);
        return $failure;
    }

    private function peer(callable $serve, bool $greets = true, mixed $maxFrame = 65536): void
    {
        $socket = getenv('COATCHECK_TEST_DIR') . '/bad-' . bin2hex(random_bytes(4)) . '.sock';
        $this->peer = new BadPeer($socket, $serve, $greets, $maxFrame);
    }

    private function client(string $codec = 'auto', float $timeout = 5.0): Client
    {
        return Client::connect(
            $this->peer->socket,
            ['transport' => 'stream', 'codec' => $codec, 'timeout' => $timeout, 'connect_timeout' => 0.5],
        );
    }
}
