<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\SpyTransport;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\Cache\TagIndex;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Illuminate\Cache\TaggedCache;
use PHPUnit\Framework\Attributes\DataProvider;

/**
 * Tests cache tags for parity with Laravel's Redis store, and checks for leaked entries.
 */
final class TagsTest extends LaravelTestCase
{
    public function testTaggedValueRequiresSameTags(): void
    {
        $this->cache()->tags('people', 'authors')->put('name', 'Anne', 60);
        self::assertSame('Anne', $this->tagged('people', 'authors', 'people')->get('name'));
        self::assertSame(['people', 'authors'], $this->tagged('people', 'authors')->getTags()->getNames());
        self::assertNull($this->tagged('people')->get('name'));
        self::assertNull($this->cache()->get('name'));
        self::assertNull($this->tagged('people', 'artists')->get('name'));
        $this->cache()->tags([])->put('name', 'untagged', 60);
        self::assertSame('untagged', $this->cache()->tags([])->get('name'));
    }

    public function testFlushRemovesOnlyTaggedValues(): void
    {
        $this->tagged('people', 'authors')->put('anne', 'Anne', 60);
        $this->tagged('people', 'artists')->put('john', 'John', 60);
        $this->tagged('places')->put('rome', 'Rome', 60);
        $this->cache()->put('plain', 'v', 60);

        self::assertTrue($this->tagged('authors')->flush());

        self::assertNull($this->tagged('people', 'authors')->get('anne'));
        self::assertSame('John', $this->tagged('people', 'artists')->get('john'));
        self::assertSame('Rome', $this->tagged('places')->get('rome'));
        self::assertSame('v', $this->cache()->get('plain'));

        self::assertTrue($this->tagged('people', 'places')->clear());
        self::assertNull($this->tagged('people', 'artists')->get('john'));
        self::assertNull($this->tagged('places')->get('rome'));
        self::assertSame('v', $this->cache()->get('plain'));
    }

    public function testNumericTagsAreSupported(): void
    {
        $this->cache()->tags(['7', 8])->put('9', 'v', 60);
        self::assertSame('v', $this->cache()->tags([7, '8'])->get('9'));
        $this->cache()->tags('7')->flush();
        self::assertNull($this->cache()->tags([7, 8])->get('9'));
    }

    public function testCountersUseSameKeysAsGet(): void
    {
        $tagged = $this->tagged('a', 'b');
        $tagged->put('hits', 5, 60);
        self::assertSame(7, $tagged->increment('hits', 2));
        self::assertSame(7, $tagged->get('hits'));
        self::assertSame(6, $tagged->decrement('hits'));
        self::assertSame(['hits' => 6], $tagged->many(['hits']));
        self::assertEqualsWithDelta(60_000, $this->values()->pttl($tagged->taggedItemKey('hits')), 20_000);
        self::assertNull($this->cache()->get('hits'));
        self::assertFalse($tagged->add('hits', 'second', 60));
        self::assertTrue($tagged->add('new', 'first', 60));
        self::assertSame('first', $tagged->get('new'));
    }

    public function testBatchesUseSameKeysAsGet(): void
    {
        $tagged = $this->tagged('a', 'b');
        self::assertTrue($tagged->putMany(['x' => 1, 7 => 'seven'], 60));
        self::assertSame(1, $tagged->get('x'));
        self::assertSame(['x' => 1, 7 => 'seven'], $tagged->many(['x', 7, 'x']));
        $tagged->putMany(['y' => 2]);
        self::assertSame(2, $tagged->get('y'));
        self::assertSame([], $tagged->many([]));
        self::assertTrue($tagged->putMany([], 60));
    }

    public function testBatchUsesTwoRoundTrips(): void
    {
        $transport = new SpyTransport($this->client());
        $tagged = (new CoatcheckStore(new Client($transport), $this->prefix))->tags(['a', 'b']);
        $tagged->putMany(['warm' => 1], 60);
        $transport->drainRoundTrips();
        $tagged->putMany(array_fill_keys(range(1, 100), 'v'), 60);
        self::assertCount(2, $transport->drainRoundTrips());
        $tagged->many(range(1, 100));
        self::assertCount(2, $transport->drainRoundTrips());
        $tagged->get(5);
        self::assertCount(2, $transport->drainRoundTrips());
    }

    public function testRememberAndPullAndForget(): void
    {
        $tagged = $this->tagged('a');
        self::assertSame('made', $tagged->remember('k', 60, static fn () => 'made'));
        self::assertSame('made', $tagged->remember('k', 60, static fn () => 'made again'));
        self::assertSame('made', $tagged->pull('k'));
        self::assertNull($tagged->get('k'));
        self::assertFalse($tagged->forget('k'));
        $tagged->forever('k', 'v');
        self::assertTrue($tagged->forget('k'));
        $this->assertNoLeakedEntries();
    }

    public function testFlushDeletesValuesAndIndexEntries(): void
    {
        foreach (range(1, 3) as $round) {
            foreach (range(1, 30) as $i) {
                $this->tagged('a', "b$i")->forever("k$round-$i", 'v');
                $this->tagged('a')->increment("n$round-$i");
                $this->tagged("b$i", 'a')->add("t$round-$i", 'v', 60);
            }
            $ids = $this->ids();
            self::assertCount(31, $ids);
            $this->tagged('a')->flush();
            $this->assertNoLeakedEntries($ids);
        }
    }

    /** @return iterable<string, array{int, int}> the length of the key and the number of tags */
    public static function provideHashedKeys(): iterable
    {
        yield 'long key' => [240, 2];
        yield 'huge key' => [70_000, 1];
        yield 'nine tags' => [1, 9];
        yield 'IDs beyond the maximum key length' => [1, 2300];
    }

    /** @dataProvider provideHashedKeys */
    #[DataProvider('provideHashedKeys')]
    public function testHashedKeysLeaveNothingBehind(int $keyLength, int $tagCount): void
    {
        $daemon = Daemon::start();
        $client = Client::connect($daemon->socket);
        $cache = $this->createApplication(['coatcheck.dsn' => $daemon->socket])->make('cache');
        $tagged = $cache->tags(range(1, $tagCount));
        $key = str_repeat('k', $keyLength);
        $tagged->forever($key, 'v');
        self::assertTrue($tagged->forget($key));
        self::assertSame($tagCount, $client->status()['values'], 'only the tag IDs remain');

        $tagged->forever("$key-forever", 'v');
        $tagged->putMany(["$key-many" => 'v'], 600);
        $tagged->add("$key-add", 'v', 600);
        $tagged->increment("$key-counter");
        self::assertSame(['v', 1], array_values($tagged->many(["$key-many", "$key-counter"])));
        $cache->tags([$tagCount])->flush();
        self::assertSame($tagCount - 1, $client->status()['values'], 'only the IDs of the other tags remain');
    }

    public function testFlushDeletesHashedKeyWhoseIdListWasEvicted(): void
    {
        $this->tagged('a')->forever(str_repeat('k', 240), 'v');
        $ids = $this->ids();
        [$itemKey] = iterator_to_array($this->values()->keys(), false);
        self::assertSame(1, $this->client()->bucket(TagIndex::ID_LISTS_BUCKET)->del($itemKey));
        $this->tagged('a')->flush();
        $this->assertNoLeakedEntries($ids);
    }

    public function testFlushSpansMultipleBatches(): void
    {
        $this->tagged('a', 'b')->putMany(array_fill_keys(range(1, 2500), 'v'), 60);
        $this->tagged('b')->flush();
        $this->assertNoLeakedEntries();
    }

    public function testIndexEntriesExpireWithValues(): void
    {
        $this->tagged('a', 'b')->put('k', 'v', 60);
        $this->tagged('a', 'b')->add('once', 'v', 60);
        $this->tagged('a', 'b')->touch('k', 90);
        $this->tagged('a', 'b')->increment('n');
        $item = fn (string $key) => $this->tagged('a', 'b')->taggedItemKey($key);
        foreach ($this->ids() as $id) {
            $index = $this->client()->bucket(TagIndex::bucket($id));
            self::assertEqualsWithDelta(90_000, $index->pttl($item('k')), 20_000);
            self::assertEqualsWithDelta(60_000, $index->pttl($item('once')), 20_000);
            self::assertSame(-1, $index->pttl($item('n')));
        }
        $this->tagged('a', 'b')->put('n', 1, 60);
        foreach ($this->ids() as $id) {
            self::assertEqualsWithDelta(60_000, $this->client()->bucket(TagIndex::bucket($id))->pttl($item('n')), 20_000);
        }
    }

    public function testReadsCreateNoState(): void
    {
        $transport = new SpyTransport($this->client());
        $tagged = (new CoatcheckStore(new Client($transport), $this->prefix))->tags(['a', 'b']);
        self::assertNull($tagged->get('k'));
        self::assertSame(['k' => null], $tagged->many(['k']));
        self::assertNull($tagged->pull('k'));
        self::assertFalse($tagged->touch('k', 60));
        self::assertNull($this->cache()->get($tagged->taggedItemKey('k')));
        self::assertSame(['kv.mget'], array_unique($transport->drainRoundTrips()));
    }

    /** The near cache serves only these two methods, and a write to an ID would invalidate it. */
    public function testHitUsesPlainGetsAndCacheEntriesLeaveIdsAlone(): void
    {
        $transport = new SpyTransport($this->client());
        $tagged = (new CoatcheckStore(new Client($transport), $this->prefix))->tags(['a']);
        $tagged->put('k', 'v', 60);
        $readId = fn () => $this->client()->bucket("laravel-tags:$this->prefix")->wait('tag:a:key', 0, 0);
        $id = $readId();
        self::assertNotNull($id['value']);
        $tagged->forever('k', 'v');
        self::assertSame($id, $readId());
        $tagged->increment('n'); // rewrites the ID to exempt it from eviction
        self::assertSame($id['value'], $readId()['value']);

        $transport->drainRoundTrips();
        self::assertSame('v', $tagged->get('k'));
        self::assertSame(['kv.mget', 'kv.get'], $transport->drainRoundTrips());
    }

    public function testStoreFlushDoesNotVisitTags(): void
    {
        $this->tagged('a', 'b')->forever('k', 'v');
        $transport = new SpyTransport($this->client());
        (new CoatcheckStore(new Client($transport), $this->prefix))->flush();
        self::assertSame(['kv.flush'], $transport->drainRoundTrips());
        self::assertSame([], $this->ids());
        $this->assertNoLeakedEntries();
        self::assertNull($this->tagged('a', 'b')->get('k'));
    }

    public function testFlushReclaimsEntriesOfEarlierIds(): void
    {
        $this->tagged('a', 'b')->forever('flushed', 'v');
        $ids = $this->ids();
        $this->cache()->flush();
        $this->tagged('a', 'b')->forever('orphaned', 'v');
        $this->client()->bucket("laravel-tags:$this->prefix")->del('tag:a:key'); // simulates eviction
        self::assertNull($this->tagged('a', 'b')->get('orphaned'));

        $this->tagged('a')->forever('k', 'v');
        $this->tagged('a')->flush();
        $this->assertNoLeakedEntries($ids);
    }

    public function testFlushSparesValuesWrittenAfterInvalidation(): void
    {
        $longKey = str_repeat('k', 240);
        $this->tagged('a')->forever('old', 'v');
        $this->tagged('a')->forever("old$longKey", 'v');
        $transport = new SpyTransport($this->client(), function (string $methods) use ($longKey): void {
            if ($methods === 'kv.getdel') {
                $this->tagged('a')->forever('new', 'v');
                $this->tagged('a')->forever($longKey, 'v');
            }
        });
        (new CoatcheckStore(new Client($transport), $this->prefix))->tags('a')->flush();
        self::assertSame(['v', 'v'], array_values($this->tagged('a')->many(['new', $longKey])));
        self::assertCount(2, iterator_to_array($this->values()->keys(), false));
    }

    public function testWriteRacingWithFlushIsDeleted(): void
    {
        $operations = [
            'put' => static fn ($cache) => $cache->put('k', 'v', 60),
            'forever' => static fn ($cache) => $cache->forever('k', 'v'),
            'increment' => static fn ($cache) => $cache->increment('k'),
            'add' => static fn ($cache) => $cache->add('k', 1, 60),
        ];
        foreach ($operations as $name => $operation) {
            $this->tagged('a', 'b')->getTags()->getNamespace(); // creates the tag IDs
            $ids = $this->ids();
            $roundTrips = 0;
            $transport = new SpyTransport($this->client(), function () use (&$roundTrips): void {
                // Flush a tag right after the writer has read the tag IDs.
                $roundTrips++;
                if ($roundTrips === 1) {
                    $this->tagged('a')->flush();
                }
            });
            $operation((new CoatcheckStore(new Client($transport), $this->prefix))->tags(['a', 'b']));
            self::assertGreaterThan(0, $roundTrips, $name);
            // Operations whose result depends on the old value are repeated after the flush.
            $expected = in_array($name, ['increment', 'add'], true) ? 1 : null;
            self::assertSame($expected, $this->tagged('a', 'b')->pull('k'), $name);
            $this->assertNoLeakedEntries($ids);
        }
    }

    public function testConcurrentWritersAgreeOnNewIds(): void
    {
        $counts = ChildProcess::race(8, fn () => $this->tagged('a', 'b')->increment('n'));
        self::assertEqualsCanonicalizing(range(1, 8), $counts);
    }

    public function testConcurrentWritesAndFlushesDoNotLeak(): void
    {
        $daemon = Daemon::start();
        $tags = ['a', 'b', 'c'];
        $cache = fn (array $names) => $this->app->make('cache')
            ->repository(new CoatcheckStore(Client::connect($daemon->socket, ['transport' => 'stream']), 'p'))
            ->tags($names);
        ChildProcess::race(6, static function (int $i) use ($cache, $tags): void {
            mt_srand($i);
            for ($n = 0; $n < 150; $n++) {
                $tagged = $cache(array_slice($tags, mt_rand(0, 1), mt_rand(1, 2)));
                match (mt_rand(0, 6)) {
                    0 => $tagged->put('k' . mt_rand(0, 9), 'v', 60),
                    1 => $tagged->forever('k' . mt_rand(0, 9), 'v'),
                    2 => $tagged->add('k' . mt_rand(0, 9), 'v', 60),
                    3 => $tagged->increment('n' . mt_rand(0, 9)),
                    4 => $tagged->putMany(['x' => 1, 'y' => 2], 60),
                    5 => $tagged->forget('k' . mt_rand(0, 9)),
                    6 => $tagged->flush(),
                };
            }
        });
        $cache($tags)->flush();
        self::assertSame(0, Client::connect($daemon->socket)->status()['values']);
    }

    private function tagged(string ...$names): TaggedCache
    {
        return $this->cache()->tags($names);
    }

    /** @return list<string> */
    private function ids(): array
    {
        $tags = $this->client()->bucket("laravel-tags:$this->prefix");
        return array_values($tags->mget(iterator_to_array($tags->keys(), false)));
    }

    /** @param list<string>|null $ids the tag IDs to check; defaults to the current ones */
    private function assertNoLeakedEntries(?array $ids = null): void
    {
        self::assertSame([], iterator_to_array($this->values()->keys(), false));
        foreach ($ids ?? $this->ids() as $id) {
            self::assertSame([], iterator_to_array($this->client()->bucket(TagIndex::bucket($id))->keys(), false));
        }
    }
}
