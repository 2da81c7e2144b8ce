<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Laravel\Session\Conflict\Payload;
use Coatcheck\Laravel\Session\Tracking\TrackedStore;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Illuminate\Session\EncryptedStore;
use Illuminate\Session\Store;

final class TrackingTest extends LaravelTestCase
{
    /** These only load the attributes, or convert them for storage. */
    private const UNTRACKED = ['loadSession', 'prepareErrorBagForSerialization'];

    protected ?bool $locking = null;

    public function testEveryMethodOfTheFrameworkThatUsesTheAttributesIsTracked(): void
    {
        $tracked = [];
        foreach ([...(new \ReflectionClass(Store::class))->getMethods(), ...(new \ReflectionClass(EncryptedStore::class))->getMethods()] as $method) {
            $lines = array_slice(file($method->getFileName()), $method->getStartLine() - 1, $method->getEndLine() - $method->getStartLine() + 1);
            if (str_contains(implode($lines), '$this->attributes') && !in_array($method->name, self::UNTRACKED, true)) {
                $tracked[$method->name] = method_exists(TrackedStore::class, $method->name)
                    && (new \ReflectionMethod(TrackedStore::class, $method->name))->class === TrackedStore::class;
            }
        }
        self::assertArrayHasKey('get', $tracked);
        self::assertSame([], array_keys($tracked, false, true), 'override these in TracksUsage');
    }

    public function testJsonReplacesInvalidUtf8AndNeverYieldsAFailure(): void
    {
        $payload = new Payload('json');
        self::assertSame(['name' => "a\u{FFFD}"], $payload->decode($payload->seal(['name' => "a\xE9"])));
        Thrown::by(static fn () => $payload->seal(['ratio' => INF]), \JsonException::class);
    }

    public function testFailedEncodingKeepsTheStoredSession(): void
    {
        if (!property_exists(Store::class, 'serialization')) {
            self::markTestSkipped('Laravel 8 has no JSON sessions');
        }
        $json = ['session.serialization' => 'json'];
        $id = $this->visit(null, static fn (Store $session) => $session->put(['user' => 7, 'form' => ['name' => 'a']]), $json)['laravel_session'];
        $this->visit($id, static fn (Store $session) => $session->put('form', (object) ['name' => "a\xE9"]), $json);
        Thrown::by(fn () => $this->visit($id, static fn (Store $session) => $session->put('ratio', INF), $json), \JsonException::class);
        $check = static fn (Store $session) => self::assertSame([7, "a\u{FFFD}"], [$session->get('user'), $session->get('form.name')]);
        $this->visit($id, $check, $json);
    }
}
