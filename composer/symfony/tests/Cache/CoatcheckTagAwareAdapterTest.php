<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Cache;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\MemoryLogger;
use Coatcheck\Client\Tests\Support\SpyTransport;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Symfony\Component\Cache\CacheItem;
use Symfony\Component\Cache\Marshaller\MarshallerInterface;

final class CoatcheckTagAwareAdapterTest extends PoolContract
{
    protected function createPool(
        ?Client $client = null,
        string $namespace = '',
        ?MarshallerInterface $marshaller = null,
    ): CoatcheckTagAwareAdapter {
        $name = $this->name . $namespace;
        return new CoatcheckTagAwareAdapter($client ?? self::client(), $name, 0, $marshaller);
    }

    public function testInvalidateTagsAffectsOnlyTaggedItems(): void
    {
        $pool = $this->createPool();
        $this->save($pool, 'none', []);
        $this->save($pool, 'red', ['red']);
        $this->save($pool, 'both', ['red', 'blue']);
        $this->save($pool, 'blue', ['blue']);
        $this->save($pool, 'numeric', ['12', 'blue ']);

        self::assertTrue($pool->invalidateTags(['red', 'unknown']));
        self::assertSame(['none', 'blue', 'numeric'], $this->hits($pool));

        self::assertTrue($pool->invalidateTags(['12']));
        self::assertSame(['none', 'blue'], $this->hits($pool));
        self::assertFalse($pool->hasItem('numeric'));
        self::assertFalse($pool->invalidateTags([]));
    }

    public function testItemCanBeSavedAfterInvalidation(): void
    {
        $pool = $this->createPool();
        foreach ([1, 2] as $round) {
            $pool->saveDeferred($pool->getItem('red')->set('x')->tag('red'));
            $pool->commit();
            self::assertTrue($pool->hasItem('red'));
            $this->createPool()->invalidateTags(['red']); // through another adapter instance
            self::assertFalse($pool->getItem('red')->isHit(), "round $round");
        }
    }

    public function testSaveReplacesTags(): void
    {
        $pool = $this->createPool();
        $this->save($pool, 'red', ['red', 'blue']);
        $item = $pool->getItem('red');
        $pool->save($item->tag('green')); // the item no longer has its old tags

        $pool->invalidateTags(['red', 'blue']);
        self::assertTrue($pool->hasItem('red'));
        $pool->invalidateTags(['green']);
        self::assertFalse($pool->hasItem('red'));
    }

    public function testMetadataContainsTags(): void
    {
        $pool = $this->createPool();
        $this->save($pool, 'red', ['red', '12']);
        $tags = $pool->getItem('red')->getMetadata()[CacheItem::METADATA_TAGS];
        self::assertEquals(['red' => 'red', '12' => '12'], $tags);
    }

    public function testTagsAreScopedToPool(): void
    {
        $one = $this->createPool();
        $other = $this->createPool(namespace: 'other');
        $this->save($one, 'red', ['red']);
        $this->save($other, 'red', ['red']);

        $one->invalidateTags(['red']);

        self::assertFalse($one->hasItem('red'));
        self::assertTrue($other->hasItem('red'));
    }

    public function testInvalidationDuringSaveCausesMiss(): void
    {
        $pool = $this->createPool();
        $this->save($pool, 'red', ['red']);
        $interruptions = 0;
        $interrupted = new SpyTransport(self::client(), function (string $methods) use (&$interruptions): void {
            if ($methods === 'kv.setnx kv.get kv.ttl') { // between reading the versions and saving the item
                $this->createPool()->invalidateTags(['red']);
                $interruptions++;
            }
        });
        $this->save($this->createPool(new Client($interrupted)), 'red', ['red']);
        self::assertSame(1, $interruptions);
        self::assertFalse($pool->hasItem('red'));
    }

    public function testIndexHasOneExpiringKeyPerTag(): void
    {
        $pool = $this->createPool();
        for ($i = 0; $i < 500; $i++) {
            $pool->saveDeferred($pool->getItem("item$i")->set($i)->tag(['red', 'blue'])->expiresAfter(60));
        }
        $pool->commit();
        $pool->deleteItems(array_map(static fn (int $i) => "item$i", range(0, 499)));

        $index = self::client()->bucket($this->bucket() . '@tags');
        $keys = iterator_to_array($index->keys());
        sort($keys);

        self::assertSame(['blue', 'red'], $keys);
        self::assertSame(8, $index->strlen('red'));
        self::assertGreaterThan(60_000, $index->pttl('red'), 'a tag outlives its items');
        self::assertLessThanOrEqual(120_000, $index->pttl('red'), 'a tag must expire eventually');
        $pool->clear();
        self::assertSame([], iterator_to_array($index->keys()));
    }

    public function testTagOutlivesLongestLivedItem(): void
    {
        $pool = $this->createPool();
        $index = self::client()->bucket($this->bucket() . '@tags');
        $this->save($pool, 'short', ['red'], 60);
        $this->save($pool, 'long', ['red'], 3600);
        self::assertGreaterThan(3_600_000, $index->pttl('red'));

        $this->save($pool, 'short', ['red'], 60);
        self::assertGreaterThan(3_600_000, $index->pttl('red'), 'a short-lived item must not reduce the TTL');
    }

    public function testMaxLifetimeCapsItemLifetime(): void
    {
        $pool = new CoatcheckTagAwareAdapter(self::client(), $this->name, maxLifetime: 1000);
        $this->save($pool, 'endless', ['red'], null);
        $this->save($pool, 'long', ['red'], 5000);

        $items = self::client()->bucket($this->bucket());
        foreach (['endless', 'long'] as $key) {
            self::assertEqualsWithDelta(1_000_000, $items->pttl("$this->name:$key"), 30_000);
        }
        self::assertLessThanOrEqual(2_000_000, self::client()->bucket($this->bucket() . '@tags')->pttl('red'));
    }

    public function testEvictedTagDoesNotResurrectItems(): void
    {
        $pool = $this->createPool();
        $this->save($pool, 'old', ['red']);
        self::client()->bucket($this->bucket() . '@tags')->flush(); // as if it had been evicted

        self::assertFalse($pool->hasItem('old'));
        $this->save($pool, 'new', ['red']);
        self::assertFalse($pool->hasItem('old'));
        self::assertTrue($pool->hasItem('new'));
    }

    public function testRoundTripsOfTaggedOperations(): void
    {
        $transport = new SpyTransport(self::client());
        $pool = $this->createPool(new Client($transport));
        $item = $pool->getItem('red');
        $transport->drainRoundTrips();

        $pool->save($item->set('x')->tag(['red', 'blue', 'green'])->expiresAfter(60));
        self::assertSame(['kv.setnx kv.get kv.ttl', 'kv.mset'], $transport->drainRoundTrips());

        $pool->getItem('red');
        self::assertSame(['kv.get', 'kv.mget'], $transport->drainRoundTrips());

        $pool->invalidateTags(['red', 'blue']);
        self::assertSame(['kv.del'], $transport->drainRoundTrips());
    }

    public function testReadingInvalidatedItemsCreatesNoTags(): void
    {
        $pool = $this->createPool();
        $this->save($pool, 'both', ['red', 'blue']);
        $pool->invalidateTags(['red', 'unknown']);

        self::assertSame([], $this->hits($pool));
        self::assertSame(['blue'], iterator_to_array(self::client()->bucket($this->bucket() . '@tags')->keys()));
    }

    public function testFailedInvalidationReturnsFalseAndLogs(): void
    {
        $daemon = Daemon::start();
        $pool = $this->createPool(self::connectTo($daemon));
        $logger = new MemoryLogger();
        $pool->setLogger($logger);
        $daemon->kill();

        self::assertFalse($pool->invalidateTags(['red']));
        self::assertStringContainsString('invalidate', $logger->text());
    }

    /** @param list<string> $tags */
    private function save(CoatcheckTagAwareAdapter $pool, string $key, array $tags, ?int $lifetimeSeconds = 60): void
    {
        self::assertTrue($pool->save($pool->getItem($key)->set($key)->tag($tags)->expiresAfter($lifetimeSeconds)));
    }

    /** @return list<string> */
    private function hits(CoatcheckTagAwareAdapter $pool): array
    {
        $hits = [];
        foreach ($pool->getItems(['none', 'red', 'both', 'blue', 'numeric']) as $key => $item) {
            if ($item->isHit()) {
                $hits[] = $key;
            }
        }
        return $hits;
    }
}
