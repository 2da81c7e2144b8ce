<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\RefusedException;
use Coatcheck\TooLargeException;

trait KeyValueCases
{
    public function testValuesAreBinarySafe(): void
    {
        foreach (['', '0', "a\0b\xff", str_repeat("\x00\xff", 150_000)] as $value) {
            self::assertTrue($this->client->set('key', $value));
            self::assertSame($value, $this->client->get('key'));
        }
        self::assertNull($this->client->get('missing'));
    }

    public function testKeysAreBinarySafe(): void
    {
        $key = "\0\xc3\x28 {}:\n";
        $this->client->set($key, 'found');
        self::assertSame('found', $this->client->get($key));
        self::assertSame([$key], iterator_to_array($this->client->keys(), false));
    }

    public function testMgetPreservesKeysAndOrder(): void
    {
        self::assertTrue($this->client->mset(['b' => '2', 12 => 'twelve', 'empty' => '']));
        self::assertSame(
            ['empty' => '', 'none' => null, 12 => 'twelve', 'b' => '2'],
            $this->client->mget(['x' => 'empty', 'y' => 'none', 'z' => 12, 'w' => 'b']),
        );
        self::assertSame([], $this->client->mget([]));
        self::assertTrue($this->client->mset([]));
    }

    public function testMsetRejectsNonStringValues(): void
    {
        $error = Thrown::by(fn () => $this->client->mset(['s' => 'v', 'i' => 1]), \TypeError::class);
        self::assertStringEndsWith('::mset(): Argument #1 ($values) must contain only strings, int given', $error->getMessage());
        self::assertSame(0, $this->client->exists('s', 'i'));
    }

    public function testScanDoesNotCoerceCursorToPrefix(): void
    {
        // Calls made by internal functions ignore strict_types.
        $error = Thrown::by(fn () => array_map($this->client->scan(...), [0]), \TypeError::class);
        self::assertStringEndsWith('::scan(): Argument #1 ($prefix) must be of type string, int given', $error->getMessage());
        Thrown::by(fn () => array_map($this->client->keys(...), [0])[0]->current(), \TypeError::class);
    }

    public function testNamedArgumentIsNotTreatedAsKey(): void
    {
        $this->client->mset(['a' => '1', 'b' => '2']);
        foreach (['del', 'exists'] as $method) {
            $error = Thrown::by(fn () => $this->client->$method('a', bucket: 'b'), \Error::class);
            self::assertSame('Unknown named parameter $bucket', $error->getMessage());
        }
        self::assertSame(2, $this->client->del('a', 'b'));
    }

    public function testSplitsLargeMultiKeyRequests(): void
    {
        $keys = array_map(static fn (int $i) => "k$i", range(1, 20_000));
        $this->client->set('k1', 'first');
        $this->client->set('k20000', 'last');
        $values = $this->client->mget($keys);
        self::assertSame(['first', 'last', 20_000], [$values['k1'], $values['k20000'], count($values)]);
        self::assertSame(2, $this->client->exists($keys));
        self::assertSame(2, $this->client->del($keys));
    }

    public function testMultiKeyCallsExceedOneFrame(): void
    {
        $pages = array_fill_keys(range(1, 200), str_repeat('p', 100_000));
        $this->client->mset($pages);
        self::assertTrue($pages === $this->client->mget(array_keys($pages)));

        $longKeys = array_map(static fn (int $i) => str_repeat('k', 60_000) . $i, range(1, 300));
        $this->client->set($longKeys[299], 'last');
        self::assertSame(['last'], array_values(array_filter($this->client->mget($longKeys))));
        self::assertSame([1, 1], [$this->client->exists($longKeys), $this->client->del($longKeys)]);

        $this->client->set($longKeys[299], 'last');
        self::assertSame(201, $this->client->del([...range(1, 16_384), ...$longKeys]));
    }

    public function testNegativeTtlIsRejected(): void
    {
        $this->client->set('key', '1');
        $writes = [
            'kv.set' => ['key' => 'key', 'value' => '2'],
            'kv.setnx' => ['key' => 'other', 'value' => '2'],
            'kv.mset' => ['keys' => ['key'], 'values' => ['2']],
            'kv.incr_by' => ['key' => 'other'],
        ];
        foreach ($writes as $method => $params) {
            $exception = Thrown::by(fn () => $this->client->call($method, $params + ['ttl_ms' => -1]), CoatcheckException::class);
            self::assertStringContainsString('ttl_ms is -1', $exception->getMessage());
        }
        self::assertFalse($this->client->call('kv.expire', ['key' => 'key', 'ttl_ms' => -1]));
        self::assertSame(['key' => '1', 'other' => null], $this->client->mget(['key', 'other']));
    }

    public function testMsetWithInvalidKeySetsNothing(): void
    {
        $values = ['good' => '1', str_repeat('k', 70_000) => '2', 'better' => '3'];
        Thrown::by(fn () => $this->client->mset($values), CoatcheckException::class);
        self::assertSame(['good' => null, 'better' => null], $this->client->mget(['good', 'better']));
    }

    public function testMsetSplitsValuesThatExceedOneFrame(): void
    {
        $value = str_repeat('v', 6 << 20);
        self::assertTrue($this->client->mset(['a' => $value, 'b' => $value, 7 => $value], 60));
        foreach (['a', 'b', '7'] as $key) {
            self::assertSame(6 << 20, $this->client->strlen($key));
            self::assertGreaterThan(0, $this->client->pttl($key));
        }
    }

    public function testMsetSetsOtherKeysIfOneValueIsTooLarge(): void
    {
        $this->client->set('small', 'old');
        try {
            $this->client->mset(['large' => str_repeat('x', 20 << 20), 'small' => 'new']);
            self::fail('the large value was accepted');
        } catch (TooLargeException) {
            self::assertSame('new', $this->client->get('small'));
        }
    }

    public function testMsetSetsLaterChunksIfOneValueIsTooLarge(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->client->set('last', 'old');
        $values = ['large' => str_repeat('x', 20 << 20)] + array_fill(0, Client::MAX_KEYS, '') + ['last' => 'new'];
        try {
            $this->client->mset($values);
            self::fail('the large value was accepted');
        } catch (TooLargeException) {
            self::assertSame('new', $this->client->get('last'));
        }
    }

    public function testMsetInvalidatesNearCache(): void
    {
        foreach (['old', 'new'] as $value) {
            $values = ['a' => $value, 'b' => $value];
            $this->client->mset($values);
            self::assertSame($values, $this->client->mget(['a', 'b']));
            self::assertSame($values, $this->client->mget(['a', 'b']), 'the second read may be a near cache hit');
        }
    }

    public function testConditionalSet(): void
    {
        self::assertFalse($this->client->set('key', 'v', xx: true));
        self::assertTrue($this->client->set('key', 'v', nx: true));
        self::assertFalse($this->client->set('key', 'w', nx: true));
        self::assertFalse($this->client->set('key', 'w', ifEqual: 'other'));
        self::assertTrue($this->client->set('key', 'w', ifEqual: 'v'));
        self::assertTrue($this->client->set('key', 'x', xx: true));
        self::assertSame('x', $this->client->getSet('key', 'y'));
        self::assertSame('y', $this->client->getSet('key', 'z', nx: true));
        self::assertNull($this->client->getSet('new', 'z'));
        self::assertSame('z', $this->client->get('new'));
        self::assertFalse($this->client->setnx('key', 'z'));
        self::assertTrue($this->client->setnx('newer', 'z', 10));
        self::assertSame('y', $this->client->get('key'));
    }

    public function testSubsecondTtlExpires(): void
    {
        $start = hrtime(true);
        $this->client->set('key', 'v', 0.05);
        Daemon::eventually('the key has expired', fn () => $this->client->get('key') !== 'v');
        self::assertGreaterThanOrEqual(49, (hrtime(true) - $start) / 1e6, "the daemon's clock counts whole milliseconds");
        self::assertNull($this->client->get('key'));
        self::assertSame(-2, $this->client->ttl('key'));
        self::assertSame(-2, $this->client->pttl('key'));
    }

    public function testTtlCanBeSetPreservedAndRemoved(): void
    {
        $this->client->set('key', 'v', 100);
        self::assertEqualsWithDelta(95, $this->client->ttl('key'), 5);
        self::assertGreaterThan(90_000, $this->client->pttl('key'));
        $this->client->set('key', 'v', keepTtl: true);
        self::assertGreaterThan(90_000, $this->client->pttl('key'));
        $this->client->set('key', 'v');
        self::assertSame(-1, $this->client->ttl('key'));
        self::assertSame(-1, $this->client->pttl('key'));
        self::assertTrue($this->client->expire('key', 50));
        self::assertTrue($this->client->expireIfEqual('key', 'v', 200));
        self::assertFalse($this->client->expireIfEqual('key', 'w', 2));
        self::assertGreaterThan(150_000, $this->client->pttl('key'));
        self::assertTrue($this->client->persist('key'));
        self::assertFalse($this->client->persist('key'));
        self::assertFalse($this->client->expire('missing', 5));
    }

    public function testRejectsInvalidTtl(): void
    {
        foreach ([0.0, -1.0, NAN, INF] as $seconds) {
            $exception = Thrown::by(fn () => $this->client->set('key', 'v', $seconds), InvalidArgumentException::class);
            self::assertStringContainsString('ttlSeconds', $exception->getMessage());
        }
    }

    public function testDelIfEqual(): void
    {
        $this->client->set('key', 'mine');
        self::assertFalse($this->client->delIfEqual('key', 'theirs'));
        self::assertTrue($this->client->delIfEqual('key', 'mine'));
        self::assertFalse($this->client->delIfEqual('key', 'mine'));
    }

    public function testDelAndExists(): void
    {
        $this->client->mset(['a' => '1', 'b' => '2', 'c' => '3']);
        self::assertSame(2, $this->client->exists(['a', 'b', 'x']));
        self::assertSame(1, $this->client->del('a'));
        self::assertSame(1, $this->client->del(['a', 'b']));
        self::assertSame(0, $this->client->del([]));
        self::assertSame('3', $this->client->getDel('c'));
        self::assertNull($this->client->getDel('c'));
    }

    public function testDelAndExistsAcceptVariadicKeys(): void
    {
        $this->client->mset(['a' => '1', 'b' => '2']);
        self::assertSame(2, $this->client->exists('a', 'b', 'missing'));
        self::assertSame(2, $this->client->del('a', 'b', 'missing'));
    }

    public function testDecr(): void
    {
        self::assertSame(-1, $this->client->decr('n'));
        self::assertSame(-6, $this->client->decr('n', 5));
        Thrown::by(fn () => $this->client->decr('n', PHP_INT_MIN), InvalidArgumentException::class);
    }

    public function testIncr(): void
    {
        self::assertSame(1, $this->client->incr('n', ttlSeconds: 100));
        self::assertSame(11, $this->client->incr('n', 10, ttlSeconds: 1000));
        self::assertLessThan(101_000, $this->client->pttl('n'));
        self::assertSame(0, $this->client->incr('n', -20, floor: 0));
        self::assertNull($this->client->incr('missing', create: false));
        self::assertNull($this->client->get('missing'));
        foreach ([[(string) PHP_INT_MAX, 'overflow'], ['x', 'not_integer']] as [$value, $reason]) {
            $this->client->set('key', $value);
            self::assertSame($reason, Thrown::by(fn () => $this->client->incr('key'), RefusedException::class)->getReason());
        }
    }

    public function testAppendAndStrlen(): void
    {
        self::assertSame(2, $this->client->append('key', 'ab'));
        self::assertSame(4, $this->client->append('key', 'cd'));
        self::assertSame(4, $this->client->strlen('key'));
        self::assertSame(0, $this->client->strlen('missing'));
        self::assertSame('abcd', $this->client->get('key'));
    }

    public function testScanReturnsAllKeysWithPrefix(): void
    {
        $values = [];
        foreach (range(1, 250) as $i) {
            $values["page:$i"] = $values["other:$i"] = 'v';
        }
        $this->client->mset($values);
        $keys = iterator_to_array($this->client->keys('page:', 100), false);
        self::assertCount(250, array_unique($keys));
        self::assertSame([], preg_grep('/^page:/', $keys, PREG_GREP_INVERT));
    }

    public function testBucketsAreIsolated(): void
    {
        $bucket = $this->client->bucket('shop');
        $bucket->set('key', 'in the bucket');
        $this->client->set('key', 'outside');
        self::assertSame('in the bucket', $bucket->get('key'));
        self::assertTrue($bucket->mset(['many' => '1']));
        self::assertNull($this->client->get('many'));
        self::assertSame(['key' => 'in the bucket'], $bucket->pipeline(['key' => ['kv.get', ['key' => 'key']]]));
        self::assertTrue($bucket->flush());
        self::assertNull($bucket->get('key'));
        self::assertSame('outside', $this->client->get('key'));
    }

    public function testFlushByPrefixSparesOtherBuckets(): void
    {
        $buckets = array_map($this->client->bucket(...), ['site:', 'site:posts', 'site2:posts']);
        $read = static fn () => array_map(static fn ($bucket) => $bucket->get('key'), $buckets);
        foreach ($buckets as $bucket) {
            $bucket->set('key', 'value');
        }
        self::assertTrue($this->client->call('kv.flush', ['bucket' => 'site:']));
        self::assertSame([null, 'value', 'value'], $read());
        self::assertTrue($this->client->call('kv.flush', ['bucket' => 'site:', 'by_prefix' => true]));
        self::assertSame([null, null, 'value'], $read());
    }

    public function testWaitReturnsAfterWrite(): void
    {
        $this->client->set('key', 'old');
        $known = $this->client->wait('key', 0, 1);
        self::assertSame('old', $known['value']);
        self::assertNull($this->client->wait('key', $known['version'], 0.02));
        $this->other->set('key', 'new');
        $next = $this->client->wait('key', $known['version'], 5);
        self::assertSame('new', $next['value']);
        self::assertGreaterThan($known['version'], $next['version']);
    }

    public function testPipelinePreservesKeysAndReturnsErrors(): void
    {
        $responses = $this->client->pipeline([
            'set' => ['kv.set', ['key' => 'a', 'value' => 'x']],
            7 => ['kv.get', ['key' => 'a']],
            'bad' => ['kv.incr_by', ['key' => 'a']],
            'ping' => ['server.ping'],
        ]);
        self::assertSame(['set', 7, 'bad', 'ping'], array_keys($responses));
        self::assertSame([true, 'x', true], [$responses['set'], $responses[7], $responses['ping']]);
        self::assertInstanceOf(RefusedException::class, $responses['bad']);
        self::assertSame('not_integer', $responses['bad']->getReason());
        self::assertSame([], $this->client->pipeline([]));
    }

    public function testLargePipelineDoesNotDeadlock(): void
    {
        $value = str_repeat('x', 100_000);
        $this->client->set('big', $value);
        $calls = [];
        for ($i = 0; $i < 60; $i++) {
            $calls[] = ['kv.set', ['key' => "k$i", 'value' => $value]];
            $calls[] = ['kv.get', ['key' => 'big']];
        }
        $responses = $this->client->pipeline($calls);
        self::assertSame(60, count(array_keys($responses, true, true)));
        self::assertSame(60, count(array_keys($responses, $value, true)));
    }
}
