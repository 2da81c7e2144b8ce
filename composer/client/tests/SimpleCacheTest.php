<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\KeyValueInterface;
use Coatcheck\Client\Psr16\CacheException;
use Coatcheck\Client\SimpleCache;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\ConnectionException;
use PHPUnit\Framework\TestCase;

/**
 * Covers behavior beyond the PSR-16 conformance tests.
 */
final class SimpleCacheTest extends TestCase
{
    private KeyValueInterface $bucket;
    private SimpleCache $cache;

    protected function setUp(): void
    {
        $this->bucket = Client::connect(Daemon::sharedSocket())->bucket('simple');
        $this->bucket->flush();
        $this->cache = new SimpleCache($this->bucket);
    }

    public function testIntegersAreStoredUnserialized(): void
    {
        $this->cache->set('n', 5, 100);
        self::assertSame(7, $this->cache->increment('n', 2));
        self::assertSame(7, $this->cache->get('n'));
        self::assertSame('7', $this->bucket->get('n'));
        self::assertGreaterThan(90_000, $this->bucket->pttl('n'));
    }

    public function testAllTypesRoundTrip(): void
    {
        $values = [
            'int' => -5, 'zero' => 0, 'max' => PHP_INT_MAX, 'numeric string' => '5', 'false' => false,
            'null' => null, 'float' => 5.0, 'empty' => '', 'object' => new \ArrayObject([1]), 'bytes' => random_bytes(99),
        ];
        foreach ($values as $name => $value) {
            $this->cache->set('key', $value);
            is_object($value)
                ? self::assertEquals($value, $this->cache->get('key', 'miss'), $name)
                : self::assertSame($value, $this->cache->get('key', 'miss'), $name);
        }
    }

    public function testStringsAreStoredVerbatimUnlessAmbiguous(): void
    {
        $this->cache->set('key', '<html>');
        self::assertSame('<html>', $this->bucket->get('key'));
        self::assertSame('<html>', $this->cache->get('key'));
        foreach (['N;', 'i:5;', 'O:8:"stdClass":0:{}', '-5', '+5', '05', ' 5', "\2marker", 'x', ''] as $string) {
            $this->cache->set('key', $string);
            self::assertSame(serialize($string), $this->bucket->get('key'));
            self::assertSame($string, $this->cache->get('key'));
        }
    }

    public function testPreservesNumericKeys(): void
    {
        self::assertTrue($this->cache->setMultiple(['1' => 'one', 'a' => 'A', '12' => 'dozen']));
        $pairs = [];
        foreach ($this->cache->getMultiple(['12', 'x', '1']) as $key => $value) {
            $pairs[] = [$key, $value];
        }
        self::assertSame([['12', 'dozen'], ['x', null], ['1', 'one']], $pairs);
    }

    public function testCorruptValueIsCacheMiss(): void
    {
        $this->bucket->set('key', '');
        self::assertSame('default', $this->cache->get('key', 'default'));
        $this->bucket->set('key', 'O:not serialized');
        self::assertSame('default', $this->cache->get('key', 'default'));
        self::assertSame(['key' => 'default'], $this->cache->getMultiple(['key'], 'default'));
    }

    public function testHonorsAllowedClasses(): void
    {
        $this->cache->set('key', new \ArrayObject());
        $restricted = new SimpleCache($this->bucket, null, false);
        self::assertInstanceOf(\__PHP_Incomplete_Class::class, $restricted->get('key'));
    }

    public function testDefaultTtl(): void
    {
        (new SimpleCache($this->bucket, 100))->setMultiple(['a' => 1, 'b' => 2]);
        self::assertGreaterThan(90_000, $this->bucket->pttl('b'));
        (new SimpleCache($this->bucket, 100))->set('a', 1, 1000);
        self::assertGreaterThan(900_000, $this->bucket->pttl('a'));
    }

    public function testClearAffectsOnlyItsBucket(): void
    {
        $neighbor = new SimpleCache(Client::connect(Daemon::sharedSocket())->bucket('neighbor'));
        $neighbor->set('key', 'kept');
        $this->cache->set('key', 'gone');
        self::assertTrue($this->cache->clear());
        self::assertFalse($this->cache->has('key'));
        self::assertSame('kept', $neighbor->get('key'));
    }

    public function testErrorIsNotReportedAsCacheMiss(): void
    {
        $socket = getenv('COATCHECK_TEST_DIR') . '/missing.sock';
        $cache = new SimpleCache(Client::connect($socket, ['transport' => 'stream'])->bucket('simple'));
        $exception = Thrown::by(static fn () => $cache->get('key', 'default'), \Psr\SimpleCache\CacheException::class);
        self::assertInstanceOf(ConnectionException::class, $exception->getPrevious());
    }

    public function testIncrementOfNonIntegerThrows(): void
    {
        $this->cache->set('key', 'text');
        $this->expectException(CacheException::class);
        $this->cache->increment('key');
    }
}
