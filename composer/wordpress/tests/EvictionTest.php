<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\WordPress\Connection;
use Coatcheck\WordPress\ObjectCache;
use Coatcheck\WordPress\Settings;
use Coatcheck\WordPress\Tests\Support\CacheTestCase;

final class EvictionTest extends CacheTestCase
{
    private Daemon $daemon;

    protected function setUp(): void
    {
        parent::setUp();
        $this->daemon = Daemon::startSmall();
        $this->socket = $this->daemon->socket;
    }

    protected function tearDown(): void
    {
        $this->daemon->stop();
        parent::tearDown();
    }

    public function testEntriesAreEvicted(): void
    {
        $cache = $this->request();
        $cache->set('set', 1);
        $cache->add('added', 1);
        $cache->set_multiple(['first' => 1, 'second' => 1]);
        $cache->set('counter', 1);
        $cache->incr('counter');
        $this->daemon->overflow($cache->add(...));

        self::assertSame([], array_filter($this->request()->get_multiple(['set', 'added', 'first', 'second', 'counter'])));
    }

    public function testSiteCanOptOut(): void
    {
        TestEnvironment::skipInQuickTier();
        $settings = new Settings($this->socket, $this->prefix, evictable: false);
        (new ObjectCache(new Connection($settings), null))->set('key', 1);
        $this->daemon->overflow();

        self::assertSame(1, $this->request()->get('key'));
    }
}
