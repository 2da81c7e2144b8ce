<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\SpyTransport;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\ConnectionException;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\TooLargeException;

/**
 * Tests the cache store through Laravel's cache repository.
 */
final class StoreTest extends LaravelTestCase
{
    public function testMissReturnsNullAndStoredFalseIsHit(): void
    {
        self::assertNull($this->cache()->get('missing'));
        self::assertSame('default', $this->cache()->get('missing', 'default'));
        $this->cache()->put('k', null, 9);
        self::assertFalse($this->cache()->has('k'));
        $this->cache()->put('k', false, 9);
        self::assertTrue($this->cache()->has('k'));
        self::assertFalse($this->cache()->get('k', 'default'));
    }

    public function testValuesRoundTrip(): void
    {
        $values = [
            'a text', '', "\0\xff\x80", '0123', '7', '1e3', 0, -5, PHP_INT_MAX, PHP_INT_MIN, 1.5, 2.0, INF, -INF, true,
            [1, 'b', null], ['a' => ['b' => [1.5, false]]],
        ];
        foreach ($values as $value) {
            self::assertTrue($this->cache()->put('k', $value, 60));
            self::assertSame($value, $this->cache()->get('k'));
            self::assertTrue($this->cache()->forever('k', $value));
            self::assertSame(['k' => $value], $this->cache()->many(['k']));
        }
        $this->cache()->put('k', NAN, 60);
        self::assertNan($this->cache()->get('k'));
        $this->cache()->put('k', new \ArrayObject(['a' => 1]), 60);
        self::assertEquals(new \ArrayObject(['a' => 1]), $this->cache()->get('k'));
    }

    public function testSerializableClassesAreEnforced(): void
    {
        $this->cache()->put('k', new \ArrayObject(), 60);
        $app = $this->createApplication(['cache.serializable_classes' => [\SplStack::class]]);
        self::assertInstanceOf(\__PHP_Incomplete_Class::class, $app->make('cache')->store('coatcheck')->getStore()->get('k'));
        self::assertInstanceOf(\ArrayObject::class, $this->store()->get('k'));
    }

    public function testCorruptValueIsMiss(): void
    {
        $this->values()->set('k', 'O:7:"broken');
        self::assertNull($this->cache()->get('k'));
    }

    public function testPutSetsTtl(): void
    {
        $this->cache()->put('k', 'v', 60);
        self::assertEqualsWithDelta(60_000, $this->values()->pttl('k'), 20_000);
        $this->cache()->put('k', 'v', now()->addMinutes(5));
        self::assertEqualsWithDelta(300_000, $this->values()->pttl('k'), 20_000);
        $this->cache()->forever('k', 'v');
        self::assertSame(-1, $this->values()->pttl('k'));
        $this->cache()->put('k', 'v');
        self::assertSame(-1, $this->values()->pttl('k'));
        $this->cache()->put('k', 'v', 0);
        self::assertNull($this->cache()->get('k'));
        foreach ([[0, 1_000], [0.25, 250]] as [$seconds, $ms]) {
            $this->store()->put('k', 'v', $seconds);
            self::assertLessThanOrEqual($ms, $this->values()->pttl('k'), '0 means one second; fractions are allowed');
        }
    }

    public function testManyKeepsNumericKeys(): void
    {
        $this->cache()->put('1', 'one', 60);
        $this->cache()->put('a', 'letter', 60);
        self::assertSame([1 => 'one', 2 => null, 'a' => 'letter'], $this->store()->many([1, '2', 'a']));
        // Avoid a miss: Laravel 8's repository mishandles defaults for numeric keys.
        $this->cache()->put('2', 'two', 60);
        self::assertSame([1 => 'one', 2 => 'two', 'a' => 'letter'], $this->cache()->many([1, '2', 'a']));
        self::assertSame([], $this->cache()->many([]));
    }

    public function testPutManyKeepsNumericKeys(): void
    {
        self::assertTrue($this->cache()->putMany([7 => 'seven', '8' => 8, 'x' => [1]], 60));
        self::assertSame([7 => 'seven', 8 => 8, 'x' => [1]], $this->cache()->many([7, 8, 'x']));
        self::assertEqualsWithDelta(60_000, $this->values()->pttl('8'), 20_000);
    }

    public function testPutManyThrowsForOversizedValue(): void
    {
        $put = fn () => $this->cache()->putMany(['a' => 1, 'large' => random_bytes(17 << 20), 'b' => 2], 60);
        self::assertGreaterThan(17 << 20, Thrown::by($put, TooLargeException::class)->getDetails()['size']);
    }

    public function testAddDoesNotOverwrite(): void
    {
        self::assertTrue($this->cache()->add('k', 'first', 60));
        self::assertFalse($this->cache()->add('k', 'second', 60));
        self::assertSame('first', $this->cache()->get('k'));
        self::assertEqualsWithDelta(60_000, $this->values()->pttl('k'), 20_000);
        self::assertTrue($this->cache()->add('forever', 'v'));
        self::assertFalse($this->cache()->add('never', 'v', 0));
    }

    public function testConcurrentAddHasOneWinner(): void
    {
        $added = ChildProcess::race(20, fn (int $i) => $this->cache()->add('k', $i, 60));
        self::assertCount(1, array_keys($added, true, true), json_encode($added));
    }

    public function testCountersPreserveTtlAndIntegerType(): void
    {
        foreach ([5, '5'] as $five) { // other stores also increment numeric strings
            $this->cache()->put('k', $five, 60);
            self::assertSame(7, $this->cache()->increment('k', 2));
            self::assertSame(7, $this->cache()->get('k'));
            self::assertSame(4, $this->cache()->decrement('k', 3));
            self::assertEqualsWithDelta(60_000, $this->values()->pttl('k'), 20_000);
        }
        self::assertSame(1, $this->cache()->increment('up'));
        self::assertSame(-1, $this->cache()->decrement('down'));
        self::assertSame(-1, $this->values()->pttl('up'));
    }

    public function testIncrementRejectsNonNumericValue(): void
    {
        $this->cache()->put('k', 'words', 60);
        self::assertFalse($this->cache()->increment('k'));
        self::assertSame('words', $this->cache()->get('k'));
    }

    public function testIncrementRejectsNonIntegerAmount(): void
    {
        self::assertSame(3, $this->cache()->increment('k', '3'));
        foreach ([1.5, 1e30, INF, NAN] as $amount) {
            Thrown::by(fn () => $this->cache()->increment('k', $amount), \InvalidArgumentException::class);
        }
    }

    public function testTouchResetsTtl(): void
    {
        $this->cache()->put('k', 'v', 5);
        self::assertTrue($this->store()->touch('k', 60));
        self::assertEqualsWithDelta(60_000, $this->values()->pttl('k'), 20_000);
        self::assertSame('v', $this->cache()->get('k'));
        self::assertTrue($this->cache()->forget('k'));
        self::assertFalse($this->cache()->forget('k'));
        self::assertFalse($this->store()->touch('k', 60));
    }

    public function testFlushPreservesOtherPrefixesLocksAndSessions(): void
    {
        $other = new CoatcheckStore($this->client(), "other-$this->prefix");
        $other->put('k', 'theirs', 60);
        $this->cache()->put('k', 'ours', 60);
        $lock = $this->cache()->lock('held', 60);
        $lock->get();
        $handler = $this->handler();
        $handler->read('session1');
        $handler->write('session1', 'data');

        self::assertTrue($this->cache()->flush());

        self::assertNull($this->cache()->get('k'));
        self::assertSame('theirs', $other->get('k'));
        self::assertTrue($lock->isLocked());
        self::assertSame('data', $handler->read('session1'));

        $this->store()->setPrefix("other-$this->prefix");
        self::assertSame('theirs', $this->store()->get('k'));
    }

    public function testConnectionErrorIsNotReportedAsMiss(): void
    {
        $app = $this->createApplication(['cache.stores.gone' => ['driver' => 'coatcheck', 'dsn' => '/nonexistent/coatcheck.sock']]);
        Thrown::by(static fn () => $app->make('cache')->store('gone')->get('k'), ConnectionException::class);
    }

    public function testBatchUsesOneRoundTrip(): void
    {
        $transport = new SpyTransport($this->client());
        $cache = $this->app->make('cache')->repository(
            new CoatcheckStore(new \Coatcheck\Client\Client($transport), $this->prefix)
        );
        $cache->putMany(array_fill_keys(range(1, 200), 'v'), 60);
        self::assertSame(['kv.mset'], $transport->drainRoundTrips());
        self::assertSame(array_fill_keys(range(1, 200), 'v'), $cache->many(range(1, 200)));
        self::assertSame(['kv.mget'], $transport->drainRoundTrips());
    }
}
