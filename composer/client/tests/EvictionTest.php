<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\SimpleCache;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use PHPUnit\Framework\TestCase;

final class EvictionTest extends TestCase
{
    private Daemon $daemon;
    private Client $client;

    protected function setUp(): void
    {
        $this->daemon = Daemon::startSmall();
        $this->client = Client::connect($this->daemon->socket);
    }

    protected function tearDown(): void
    {
        $this->daemon->stop();
    }

    public function testOnlyMarkedValuesAreEvicted(): void
    {
        $writers = ['plain' => $this->client, 'marked' => $this->client->withEvictableWrites()];
        foreach ($writers as $name => $writer) {
            $writer->set("$name set", '1', 600);
            $writer->getSet("$name getSet", '1');
            $writer->mset(["$name mset" => '1']);
            $writer->setnx("$name setnx", '1', 600);
            $writer->incr("$name incr");
            $writer->callAll([['kv.set', ['key' => "$name pipeline", 'value' => '1']]]);
        }
        $this->daemon->overflow();

        self::assertCount(6, iterator_to_array($this->client->keys('plain')));
        self::assertSame([], iterator_to_array($this->client->keys('marked')));
    }

    public function testSimpleCacheKeepsCountersAndOptedOutValues(): void
    {
        TestEnvironment::skipInQuickTier();
        $cache = new SimpleCache($this->client);
        $state = new SimpleCache($this->client, evictable: false);
        $cache->set('entry', 1);
        $cache->setMultiple(['batched' => 1]);
        $cache->increment('counter');
        $state->set('state', 1);
        $this->daemon->overflow($cache->set(...));

        self::assertSame(
            ['entry' => null, 'batched' => null, 'counter' => 1, 'state' => 1],
            $cache->getMultiple(['entry', 'batched', 'counter', 'state']),
        );
    }
}
