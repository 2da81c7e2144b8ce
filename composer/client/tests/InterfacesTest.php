<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Bucket;
use Coatcheck\Client\Client;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\KeyValueInterface;
use Coatcheck\Client\SimpleCache;
use Coatcheck\Lock;
use Coatcheck\LockInterface;
use PHPUnit\Framework\TestCase;

final class InterfacesTest extends TestCase
{
    public function testInterfacesCoverAllPublicInstanceMethods(): void
    {
        $interfaces = [
            Client::class => ClientInterface::class,
            Bucket::class => KeyValueInterface::class,
            Lock::class => LockInterface::class,
        ];
        foreach ($interfaces as $class => $interface) {
            foreach ((new \ReflectionClass($class))->getMethods(\ReflectionMethod::IS_PUBLIC) as $method) {
                if (!$method->isStatic() && !str_starts_with($method->name, '__')) {
                    self::assertContains($method->name, get_class_methods($interface));
                }
            }
        }
    }

    public function testClientCanBeMocked(): void
    {
        $client = $this->createStub(ClientInterface::class);
        $client->method('get')->willReturn('42');

        self::assertSame(42, (new SimpleCache($client))->get('key'));
        self::assertInstanceOf(LockInterface::class, $client->lock('name'));
        self::assertInstanceOf(KeyValueInterface::class, $client->bucket('name'));
    }
}
