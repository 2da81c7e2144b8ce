<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests;

use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\WordPress\ObjectCache;
use Coatcheck\WordPress\Tests\Support\CacheTestCase;
use PHPUnit\Framework\Attributes\DataProvider;

/**
 * Tests atomicity and visibility across concurrent requests.
 */
final class AtomicityTest extends CacheTestCase
{
    private const PROCESSES = 10;

    public function testConcurrentAddHasOneWinner(): void
    {
        $results = $this->runConcurrently(fn (ObjectCache $cache) => $cache->add('lock', getmypid(), 'g', 60));
        self::assertSame(1, array_sum(array_map('intval', $results)));
    }

    /** @dataProvider provideKeys */
    #[DataProvider('provideKeys')]
    public function testEveryWriteIsVisibleWhenItReturns(string $key, string $group): void
    {
        $first = $this->request();
        $second = $this->request();
        $reader = $this->request();
        foreach ([$first, $second, $reader] as $cache) {
            self::assertFalse($cache->get($key, $group));
        }
        self::assertTrue($first->add($key, 1, $group));
        self::assertFalse($second->add($key, 2, $group));
        self::assertSame(1, $reader->get($key, $group), 'a miss is not cached');
        self::assertTrue($second->set($key, 3, $group));
        self::assertSame(4, $first->incr($key, 1, $group));
        self::assertTrue($second->replace($key, 5, $group));
        self::assertSame(5, $this->request()->get($key, $group));
        self::assertTrue($first->delete($key, $group));
        self::assertFalse($second->delete($key, $group));
        self::assertFalse($reader->replace($key, 6, $group));
    }

    /** @return array<string, array{string, string}> */
    public static function provideKeys(): array
    {
        return [
            'plugin' => ['key', 'plugin'],
            'timestamp' => ['wc_cache_0.12345600 1700000000_42', 'wc_session_id'],
            'last_changed' => ['last_changed', 'plugin'],
            'post' => ['1', 'posts'],
            'relationships' => ['1', 'plugin_relationships'],
            'option' => ['counter', 'options'],
            'network option' => ['1:counter', 'site-options'],
            'notoptions of a plugin' => ['notoptions', 'plugin'],
            'alloptions of a plugin' => ['alloptions', 'plugin'],
        ];
    }

    public function testFlushOfAnotherGroupDoesNotRepeatWrite(): void
    {
        $cache = $this->request();
        $cache->set('counter', 10, 'g');
        $this->request()->flush_group('other');
        self::assertSame(11, $cache->incr('counter', 1, 'g'));
        $this->request()->flush_group('other');
        self::assertTrue($cache->add('lock', 'mine', 'g'));
        $this->request()->flush_group('other');
        self::assertTrue($cache->delete('lock', 'g'));
    }

    public function testAddOfUnserializableValueKeepsExistingValue(): void
    {
        $this->request()->add('lock', 'theirs');
        self::assertFalse($this->request()->add('lock', static fn () => 1));
        self::assertSame('theirs', $this->request()->get('lock'));
    }

    public function testConcurrentIncrementsAreNotLost(): void
    {
        $this->request()->set('hits', 0);
        $this->request()->set('text', '0');
        $this->runConcurrently(static function (ObjectCache $cache): bool {
            foreach (range(1, 50) as $ignored) {
                $cache->incr('hits');
                $cache->incr('text');
            }
            return true;
        });
        self::assertSame(50 * self::PROCESSES, $this->request()->get('hits'));
        self::assertSame(50 * self::PROCESSES, $this->request()->get('text'), 'numeric strings must be atomic too');
    }

    public function testConcurrentFlushesDoNotFailReadsOrWrites(): void
    {
        $results = $this->runConcurrently(static function (ObjectCache $cache, int $number): bool {
            foreach (range(1, 20) as $round) {
                match ($number % 3) {
                    0 => $cache->flush_group('g'),
                    1 => $cache->set("key $number", $round, 'g'),
                    default => $cache->get_multiple(["key 1", "key 4"], 'g', true),
                };
            }
            $cache->set("key $number", 'last', 'g');
            return $cache->info()['error'] === null;
        });
        self::assertNotContains(false, $results);
        $this->request()->flush_group('g');
        self::assertFalse($this->request()->get('key 1', 'g'));
    }

    /**
     * @param callable(ObjectCache, int): mixed $work
     * @return list<mixed> the results
     */
    private function runConcurrently(callable $work): array
    {
        $children = [];
        foreach (range(1, self::PROCESSES) as $number) {
            $children[] = ChildProcess::fork(fn () => $work($this->request(), $number));
        }
        $results = array_map(static fn (ChildProcess $child) => $child->receive(), $children);
        array_walk($children, static fn (ChildProcess $child) => $child->awaitExit());
        return $results;
    }

    public function testDeletesApplyAfterConcurrentFlush(): void
    {
        $editor = $this->request();
        self::assertFalse($editor->get(1, 'posts'));
        self::assertTrue($this->request()->flush());
        $reader = $this->request();
        self::assertSame([1 => false, 2 => false, 3 => false], $reader->get_multiple([1, 2, 3], 'posts'));
        self::assertSame([1 => true, 2 => true, 3 => true], $reader->set_multiple([1 => 'old', 2 => 'old', 3 => 'old'], 'posts'));
        $reader->close();

        $editor->delete(1, 'posts');
        $editor->delete(2, 'posts');
        $editor->delete(3, 'posts');
        $editor->close();
        self::assertSame([1 => false, 2 => false, 3 => false], $this->request()->get_multiple([1, 2, 3], 'posts'));
    }

    public function testReadSeesWriteAfterConcurrentFlush(): void
    {
        $editor = $this->request();
        self::assertFalse($editor->get(1, 'posts'));
        self::assertTrue($this->request()->flush());
        self::assertTrue($this->request()->set('key', 'new', 'plugin'));

        $editor->delete(1, 'posts');
        self::assertSame('new', $editor->get('key', 'plugin'));
    }
}
