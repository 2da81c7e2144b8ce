<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests;

use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\WordPress\CacheRow;
use Coatcheck\WordPress\CacheSelector;
use Coatcheck\WordPress\Channel;
use Coatcheck\WordPress\OptionsTable;
use Coatcheck\WordPress\Tests\Support\CacheTestCase;
use Coatcheck\WordPress\Tests\Support\CountingTransport;
use Coatcheck\WordPress\Tests\Support\Database;
use Coatcheck\WordPress\UnusableCacheException;

/**
 * Tests the daemon's records. tests/compat/apps has the scenarios that need a real database.
 */
final class CacheSelectorTest extends CacheTestCase
{
    protected function tearDown(): void
    {
        unset($GLOBALS['wpdb']);
    }

    public function testKnownTableCostsOneReadAndNoWrite(): void
    {
        $GLOBALS['wpdb'] = new Database("$this->stateDirectory/row");
        $transport = new CountingTransport($this->client()->getTransport());
        $selector = new CacheSelector($this->settings(), new Channel($this->settings(), $transport));
        $selector->select(OptionsTable::open());
        $transport->methods = [];
        self::assertSame(CacheRow::ORIGINAL_NAME, $selector->select(OptionsTable::open())->name);
        self::assertSame(['kv.mget'], $transport->methods);
    }

    public function testCopyOnServerWithSameIdentityEndsUpWithOwnCache(): void
    {
        $this->select('live', 'localhost');
        copy("$this->stateDirectory/live-wp_", "$this->stateDirectory/staging-wp_");
        $staging = $this->select('staging', 'localhost');
        self::assertNull($this->select('live', 'localhost'), 'the copy still has the turn');
        $this->endTurn('live');
        $live = $this->select('live', 'localhost');
        self::assertNotContains($live, [null, $staging]);
        self::assertSame([$staging, $live], [$this->select('staging', 'localhost'), $this->select('live', 'localhost')]);
    }

    public function testOriginalCacheIsNotSharedAfterRecordsAreLost(): void
    {
        self::assertSame(CacheRow::ORIGINAL_NAME, $this->select('live', 'db1'));
        $this->client()->call('kv.flush', ['bucket' => $this->settings()->recordsBucket]);
        self::assertSame(CacheRow::ORIGINAL_NAME, $this->select('staging', 'db2'));
        self::assertNotContains($this->select('live', 'db1'), [null, CacheRow::ORIGINAL_NAME]);
    }

    public function testRecordsSurviveEvictionAndFlush(): void
    {
        TestEnvironment::skipInQuickTier();
        $daemon = Daemon::startSmall();
        $this->socket = $daemon->socket;
        $this->select('live', 'db1');
        $this->endTurn('missing');
        $this->request()->flush();
        $daemon->overflow($this->request()->add(...));
        self::assertNotContains($this->select('staging', 'db2'), [null, CacheRow::ORIGINAL_NAME]);
        self::assertSame(CacheRow::ORIGINAL_NAME, $this->select('live', 'db1'));
        $daemon->stop();
    }

    /** Returns the name of a site's cache, or null if it has none. The site has its own directory and table. */
    private function select(string $site, string $serverHost): ?string
    {
        return ChildProcess::fork(function () use ($site, $serverHost): ?string {
            define('DB_HOST', $site);
            $GLOBALS['wpdb'] = new Database("$this->stateDirectory/$site", identity: ['host' => $serverHost, 'created' => $site]);
            try {
                return (new CacheSelector($this->settings(), new Channel($this->settings())))->select(OptionsTable::open())->name;
            } catch (UnusableCacheException) {
                return null;
            }
        })->wait();
    }

    /** Expires the claim to replace a site's row. */
    private function endTurn(string $site): void
    {
        $file = "$this->stateDirectory/$site-wp_";
        $turn = CacheRow::hashToken(substr(is_file($file) ? file_get_contents($file) : '', CacheRow::TOKEN_BYTES));
        self::assertSame(1, $this->client()->call('kv.del', ['bucket' => $this->settings()->recordsBucket, 'key' => "turn:$turn"]));
    }
}
