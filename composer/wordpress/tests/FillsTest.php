<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests;

use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\WordPress\Connection;
use Coatcheck\WordPress\ObjectCache;
use Coatcheck\WordPress\Tests\Support\CacheTestCase;
use PHPUnit\Framework\Attributes\DataProvider;

/**
 * Tests which writes count as fills. tests/compat/apps stops real readers.
 */
final class FillsTest extends CacheTestCase
{
    protected function setUp(): void
    {
        parent::setUp();
        // A server logs invalidations from its first fill on.
        $this->startRequest()->add_multiple(array_fill(1, 64, 'row'), 'sites');
    }

    /** @return array<string, array{string, string, int|string, int, bool, bool}> */
    public static function provideWrites(): array
    {
        return [
            // method, group, key, TTL, its result, whether it is stored
            'add of a row' => ['add', 'posts', 1, 0, true, false],
            'add of meta' => ['add', 'post_meta', 1, 0, false, false],
            'add of a lock' => ['add', 'posts', 'lock', 0, true, true],
            'set of a row' => ['set', 'terms', 1, 0, true, false],
            'set of an option' => ['set', 'options', 'name', 0, true, false],
            'set of an order' => ['set', 'orders', 'order-1', 60, true, false],
            'add with a TTL' => ['add', 'posts', 1, 60, true, true],
            'set of a plugin' => ['set', 'plugin', 'lock', 0, true, true],
            'transient' => ['add', 'transient', 'name', 0, true, true],
        ];
    }

    /** @dataProvider provideWrites */
    #[DataProvider('provideWrites')]
    public function testWriteAfterMissAndInvalidation(string $method, string $group, int|string $key, int $ttl, bool $result, bool $isStored): void
    {
        $reader = $this->startRequest(maxLifetimeSeconds: 3600);
        $reader->get($key, $group);
        $this->runElsewhere(static fn (ObjectCache $writer) => $writer->delete($key, $group));
        self::assertSame($result, $reader->$method($key, 'old', $group, $ttl));
        self::assertSame($result ? 'old' : false, $reader->get($key, $group), 'the local cache');
        self::assertSame($isStored ? 'old' : false, $this->startRequest()->get($key, $group));
    }

    public function testOnlyFirstWriteAfterMissIsFill(): void
    {
        $cache = $this->startRequest();
        $cache->get('lock');
        $this->runElsewhere(static fn (ObjectCache $other) => $other->add('lock', 1) && $other->delete('lock'));
        self::assertSame([false, true], [$cache->add('lock', ['array']), $cache->add('lock', ['array'])]);
    }

    public function testRowWithoutMissIsJudgedFromStartOfRequestOrJob(): void
    {
        $worker = $this->startRequest();
        $this->runElsewhere(static fn (ObjectCache $writer) => $writer->delete(1, 'posts') || $writer->delete(1, 'category_relationships'));
        $worker->get(1, 'category_relationships');
        $fill = fn (): array => [
            $worker->add(1, 'row', 'posts') && $this->startRequest()->get(1, 'posts'),
            $worker->add(1, 'ids', 'category_relationships') && $this->startRequest()->get(1, 'category_relationships'),
        ];
        self::assertSame([false, false], $fill());
        $worker->flush_runtime();
        self::assertSame([true, true], $fill());
    }

    public function testWriterRefills(): void
    {
        $writer = $this->startRequest();
        $this->runElsewhere(static fn (ObjectCache $other) => $other->delete(1, 'posts'));
        $writer->delete_multiple([1, 2], 'posts');
        $writer->add_multiple([1 => 'new', 2 => 'new'], 'posts');
        $writer->flush_group('terms');
        $writer->add(1, 'new', 'terms');
        $later = $this->startRequest();
        self::assertSame([[1 => 'new', 2 => 'new'], 'new'], [$later->get_multiple([1, 2], 'posts'), $later->get(1, 'terms')]);
    }

    public function testFillsOfSeveralKeysTakeOneRoundTrip(): void
    {
        $reader = $this->startRequest();
        $reader->get_multiple([1, 2], 'orders_data');
        $this->runElsewhere(static fn (ObjectCache $writer) => $writer->set(1, 'new', 'orders_data'));
        self::assertSame([1 => true, 2 => true], $reader->set_multiple([1 => 'old', 2 => 'old'], 'orders_data'));
        self::assertSame(2, $reader->info()['round_trips']);
        self::assertSame([1 => false, 2 => 'old'], $this->startRequest()->get_multiple([1, 2], 'orders_data'));
    }

    public function testOnlyOwnInstallationsFlushRefusesFills(): void
    {
        $reader = $this->startRequest();
        $own = $this->prefix;
        foreach (["$own-other" => 'row', $own => false] as $this->prefix => $expected) {
            $this->runElsewhere(static fn (ObjectCache $other) => $other->flush());
            $reader->add($key = (int) ($expected === false), 'row', 'posts');
            self::assertSame($expected, $reader->get($key, 'posts', force: true));
        }
    }

    public function testDaemonRejectsFillWithOtherCondition(): void
    {
        $this->expectExceptionMessage('read_after_us excludes xx, ifeq and get');
        $this->client()->call('kv.set', ['key' => 'key', 'value' => 'value', 'xx' => true, 'read_after_us' => 1]);
    }

    public function testWorkerStaysWithinMemoryAndStillFills(): void
    {
        TestEnvironment::skipInQuickTier();
        $worker = $this->startRequest();
        $before = memory_get_usage();
        foreach (range(0, 19) as $batch) {
            $worker->get_multiple(range($batch * 10_000, $batch * 10_000 + 9_999), 'post_meta');
        }
        self::assertLessThan(3 << 20, memory_get_usage() - $before);
        self::assertSame([5 => true, 199_999 => true], $worker->add_multiple([5 => 'row', 199_999 => 'row'], 'post_meta'));
    }

    /** Unlike request(), it knows the daemon's version. */
    private function startRequest(int $maxLifetimeSeconds = 0): ObjectCache
    {
        return new ObjectCache(new Connection($this->settings(), $this->client()->getTransport()), null, $maxLifetimeSeconds);
    }

    /** Runs a request on another connection, and returns once the daemon can tell later times from those of its writes. */
    private function runElsewhere(\Closure $handle): void
    {
        ChildProcess::fork(fn () => $handle($this->startRequest()))->wait();
        time_sleep_until(microtime(true) + 0.02);
    }
}
