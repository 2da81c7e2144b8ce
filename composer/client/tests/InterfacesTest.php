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
use PHPUnit\Framework\Attributes\Group;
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

    /** @group extension */
    #[Group('extension')]
    public function testExtensionFunctionsMatchKeyValueInterface(): void
    {
        $describe = static fn (\ReflectionParameter $parameter) => "{$parameter->getType()} $parameter->name";
        foreach (preg_filter('/^coatcheck_kv_/', '', get_extension_funcs('coatcheck')) as $name) {
            $function = new \ReflectionFunction("coatcheck_kv_$name");
            $method = new \ReflectionMethod(KeyValueInterface::class, $name);
            $extensionOnly = array_diff(
                array_map($describe, $function->getParameters()),
                array_map($describe, $method->getParameters()),
            );
            self::assertSame(['string bucket', '?string socket'], array_values($extensionOnly), $name);
            self::assertSame((string) $method->getReturnType(), (string) $function->getReturnType(), $name);
        }
    }
}
