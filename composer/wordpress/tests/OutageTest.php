<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\WordPress\MissedWrites;
use Coatcheck\WordPress\Tests\Support\CacheTestCase;
use PHPUnit\Framework\Attributes\DataProvider;

/**
 * Tests that requests succeed during a daemon outage and that no stale entry is served afterwards.
 */
final class OutageTest extends CacheTestCase
{
    private Daemon $daemon;

    protected function setUp(): void
    {
        parent::setUp();
        $this->daemon = Daemon::start();
        $this->socket = $this->daemon->socket;
        $this->timeoutSeconds = 0.5;
    }

    public function testFallsBackToLocalCacheAndLogsOnce(): void
    {
        $this->daemon->stop();
        $lines = $this->captureLog(function (): void {
            $cache = $this->request();
            self::assertFalse($cache->get('key'));
            self::assertTrue($cache->add('key', 5));
            self::assertFalse($cache->add('key', 6));
            self::assertSame(5, $cache->get('key', '', true));
            self::assertSame(7, $cache->incr('key', 2));
            self::assertSame(0, $cache->decr('key', 20));
            self::assertFalse($cache->incr('other'));
            self::assertTrue($cache->replace('key', 'text'));
            self::assertFalse($cache->replace('other', 'text'));
            self::assertSame(['key' => 'text', 'other' => false], $cache->get_multiple(['key', 'other']));
            self::assertSame(['a' => true, 'key' => true], $cache->set_multiple(['a' => 1, 'key' => 2]));
            self::assertSame(['a' => true, 'other' => false], $cache->delete_multiple(['a', 'other']));
            self::assertTrue($cache->add('alloptions', ['a' => '1'], 'options'));
            self::assertFalse($cache->add('alloptions', ['a' => '2'], 'options'));
            self::assertTrue($cache->set('alloptions', ['a' => '3'], 'options'));
            self::assertSame(['a' => '3'], $cache->get('alloptions', 'options', true));
            self::assertFalse($cache->flush(), 'the flush cannot reach the daemon');
            self::assertFalse($cache->get('key'));
            self::assertTrue($cache->close());
            self::assertNotNull($cache->info()['error']);
        });
        self::assertCount(1, $lines, implode("\n", $lines));
        self::assertStringContainsString($this->socket, $lines[0]);
    }

    public function testDaemonCrashPreservesLocalCache(): void
    {
        $cache = $this->request();
        $cache->set('key', 'value');
        $lines = $this->captureLog(function () use ($cache): void {
            $this->daemon->kill();
            self::assertSame('value', $cache->get('key', '', true));
            self::assertTrue($cache->set('other', 'value'));
            self::assertSame('value', $cache->get('other'));
            $this->daemon->restart();
            self::assertFalse($cache->get('third'), 'the circuit must stay open for this request');
            self::assertSame('value', $cache->get('other', '', true));
        });
        self::assertCount(1, $lines, implode("\n", $lines));
    }

    public function testUnresponsiveDaemonCausesOnlyOneTimeout(): void
    {
        $cache = $this->request();
        $cache->set('key', 'value');
        $this->daemon->pause();
        $start = microtime(true);
        $lines = $this->captureLog(static function () use ($cache): void {
            foreach (range(1, 20) as $number) {
                $cache->get("key $number");
            }
        });
        self::assertLessThan(20.0, microtime(true) - $start, 'only the first read may wait for a timeout');
        self::assertCount(1, $lines);
        $this->daemon->resume();
    }

    /** @dataProvider provideWrites */
    #[DataProvider('provideWrites')]
    public function testMissedWriteTriggersFlushAfterOutage(callable $write): void
    {
        $cache = $this->request();
        $cache->set('key', 'old', 'g');
        $cache->add('alloptions', ['a' => 'old'], 'options');
        $this->daemon->pause();
        $this->captureLog(function () use ($write): void {
            $write($this->request());
        });
        $this->daemon->resume();
        $cache = $this->request();
        self::assertFalse($cache->get('key', 'g'));
        self::assertFalse($cache->get('alloptions', 'options'));
        $cache->set('key', 'new', 'g');
        self::assertSame('new', $this->request()->get('key', 'g'), 'the flush must not repeat');
    }

    /** @return array<string, array{callable}> */
    public static function provideWrites(): array
    {
        return [
            'set' => [static fn ($cache) => $cache->set('key', 'new', 'g')],
            'delete' => [static fn ($cache) => $cache->delete('key', 'g')],
            'incr' => [static fn ($cache) => $cache->incr('key', 1, 'g')],
            'options' => [static fn ($cache) => $cache->set('alloptions', ['a' => 'new'], 'options')],
            'flush' => [static fn ($cache) => $cache->flush()],
            'flush_group' => [static fn ($cache) => $cache->flush_group('g')],
        ];
    }

    public function testMissedAddDoesNotTriggerFlush(): void
    {
        $this->request()->set('key', 'value');
        $this->daemon->pause();
        $this->captureLog(function (): void {
            $cache = $this->request();
            $cache->get('other');
            $cache->add('other', 'value');
        });
        $this->daemon->resume();
        self::assertSame('value', $this->request()->get('key'));
    }

    public function testExplicitFlushHandlesPendingMarker(): void
    {
        (new MissedWrites())->record('all');
        $cache = $this->request();
        $cache->flush();
        $cache->set('key', 'value');
        self::assertSame('value', $this->request()->get('key'));
    }

    public function testMissedWriteFlushesOnlyAffectedSite(): void
    {
        $this->request(1)->set('key', 'value');
        $this->request(2)->set('key', 'value');
        $this->daemon->pause();
        $this->captureLog(function (): void {
            $this->request(2)->delete('key');
        });
        $this->daemon->resume();
        self::assertSame('value', $this->request(1)->get('key'));
        self::assertFalse($this->request(2)->get('key'));
    }

    public function testTimedOutWriteRecordsMarker(): void
    {
        $cache = $this->request();
        $cache->delete(1, 'posts');
        $cache->close();
        $this->daemon->pause();
        $this->captureLog(static fn () => $cache->delete(2, 'posts'));
        self::assertCount(1, $this->database->listRows(), 'the next request flushes');
    }

    public function testFlushRuntimeResetsCircuitBreaker(): void
    {
        $worker = $this->request();
        $this->daemon->stop();
        $this->captureLog(static fn () => $worker->set('key', 'value'));
        $this->daemon->restart();
        $worker->flush_runtime();
        $worker->set('key', 'again');
        self::assertSame('again', $this->request()->get('key'));
    }

    public function testWriteMissedByOneHostFlushesTheOthers(): void
    {
        foreach (['first', 'second'] as $password) {
            $this->request()->set('password', $password);
            self::assertSame($password, $this->request()->get('password'));
            $this->socket = "$this->stateDirectory/stopped.sock";
            $this->captureLog(fn () => $this->request()->delete('password'));
            $this->socket = $this->daemon->socket;
            self::assertFalse($this->request()->get('password'));
            self::assertSame(['generations'], [...$this->client()->bucket("$this->prefix:all")->keys()]);
        }
    }

    public function testCacheIsNotTrustedIfDatabaseFails(): void
    {
        $this->request()->set('key', 'value');
        $this->database->isDown = true;
        $lines = $this->captureLog(function (): void {
            $cache = $this->request();
            self::assertFalse($cache->get('key'));
            $cache->delete_multiple(['a']);
            $cache->delete_multiple(['b']);
        });
        self::assertCount(2, $lines, implode("\n", $lines));
        self::assertStringContainsString('wp coatcheck flush --network', $lines[1]);
    }

    public function testMarkerQueriesPreserveResultOfCallersQuery(): void
    {
        $this->database->insert_id = 42;
        (new MissedWrites())->record('all');
        $this->request()->get('key');
        self::assertSame(42, $this->database->insert_id);
    }

    public function testQueryFilterMayUseCache(): void
    {
        $this->request()->set('key', 'value');
        $cache = $this->request();
        $this->database->filter = static fn () => $cache->get('setting');
        self::assertSame('value', $cache->get('key'));
        self::assertNull($cache->info()['error']);
    }

    public function testPageCacheWorksBeforeDatabaseIsConnected(): void
    {
        (new MissedWrites())->record('all');
        $this->request()->set('page', 'html');
        unset($GLOBALS['wpdb']);
        self::assertSame('html', $this->request()->get('page'));
    }
}
