<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\ProtocolException;
use Coatcheck\TooLargeException;
use PHPUnit\Framework\Attributes\DataProvider;

trait ValidationCases
{
    /** @dataProvider invalidRequests */
    #[DataProvider('invalidRequests')]
    public function testRejectsInvalidRequest(\Closure $request, string $message): void
    {
        $exception = Thrown::by(fn () => $request($this->client), ProtocolException::class);
        self::assertStringContainsString($message, $exception->getMessage());
    }

    /** @return iterable<string, array{\Closure, string}> */
    public static function invalidRequests(): iterable
    {
        $long = str_repeat('x', 256);
        yield 'long bucket' => [static fn (Client $c) => $c->bucket($long)->set('k', 'v'), 'bucket is 256 bytes long'];
        yield 'nx and xx' => [static fn (Client $c) => $c->set('k', 'v', nx: true, xx: true), 'mutually exclusive'];
        yield 'nx and ifEqual' => [static fn (Client $c) => $c->set('k', 'v', nx: true, ifEqual: ''), 'mutually exclusive'];
        yield 'TTL and keepTtl' => [static fn (Client $c) => $c->set('k', 'v', 5, keepTtl: true), 'mutually exclusive'];
        yield 'long name' => [static fn (Client $c) => $c->lock(str_repeat('x', 65536))->acquire(), 'name is 65536 bytes long'];
        yield 'empty name' => [static fn (Client $c) => $c->acquireLock('', 't', 5), 'name must not be empty'];
        yield 'long token' => [static fn (Client $c) => $c->acquireLock('l', $long, 5), 'token is 256 bytes long'];
        yield 'long owner' => [static fn (Client $c) => $c->acquireLock('l', 't', 5, owner: $long), 'owner is 256 bytes long'];
        yield 'bound with owner' => [static fn (Client $c) => $c->acquireLock('l', 't', 5, bound: true, owner: 'o'), 'owner cannot be combined'];
        yield 'weight without slots' => [static fn (Client $c) => $c->acquireLock('l', 't', 5, weight: 1), 'weight is 1'];
        yield 'no limit' => [static fn (Client $c) => $c->lockList(limit: 0), 'limit is 0'];
        yield 'no token' => [static fn (Client $c) => $c->releaseLock('l', ''), 'token is required'];
        yield 'weight above slots' => [static fn (Client $c) => $c->acquireLock('l', 't', 5, slots: 2, weight: 3), 'weight is 3'];
        yield 'no weight' => [static fn (Client $c) => $c->acquireLock('l', 't', 5, slots: 2, weight: 0), 'weight is 0'];
        yield 'missing parameter' => [static fn (Client $c) => $c->call('kv.set', ['key' => 'k']), 'value is required'];
        yield 'unknown parameter' => [static fn (Client $c) => $c->call('kv.get', ['key' => 'k', 'ttl' => 5]), 'no parameter "ttl"'];
        yield 'wrong type' => [static fn (Client $c) => $c->call('kv.set', ['key' => 'k', 'value' => 5]), 'value must be a string'];
    }

    public function testRejectsOversizedResults(): void
    {
        $value = str_repeat('x', 9 << 20);
        $this->client->set('large', $value);
        Thrown::by(fn () => $this->client->append('large', $value), TooLargeException::class);
        self::assertSame(9 << 20, $this->client->call('kv.strlen', ['key' => 'large']));
        Thrown::by(fn () => $this->client->call('kv.mget', ['keys' => ['large', 'large']]), TooLargeException::class);
    }
}
