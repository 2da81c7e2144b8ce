<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Coatcheck\Laravel\Session\Conflict\Payload;
use Coatcheck\Laravel\Session\CurrentRequest;
use Coatcheck\Laravel\Session\Tracking\TrackedEncryptedStore;
use Coatcheck\Laravel\Session\Tracking\TrackedStore;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\RefusedException;
use Illuminate\Encryption\Encrypter;
use Illuminate\Session\Store;
use PHPUnit\Framework\Attributes\DataProvider;

/** Tests what a request sends to the daemon, which waits for its disk unless a commit is bookkeeping. */
final class CommitTest extends LaravelTestCase
{
    /** @var list<string> */
    private array $calls = [];

    /** @return iterable<string, array{string, ?\Closure, \Closure}> the commit, what the session had, and the request */
    public static function provideRequests(): iterable
    {
        $cart = static fn (Store $session) => $session->put(['cart' => new \ArrayObject(), 'wizard' => ['_previous' => ['url' => '/a']]]);
        $view = static fn (\Closure $action) => static function (Store $session) use ($action): void {
            $session->setPreviousUrl('/page');
            $action($session);
        };
        yield 'first page' => ['bookkeeping', null, $view(static fn () => null)];
        yield 'first page with only a nested _previous' => ['state', null, static fn (Store $session) => $session->put('wizard._previous.url', '/a')];
        yield 'first page with data' => ['state', null, $view($cart)];
        yield 'poll' => ['touch', $cart, static fn (Store $session) => $session->get('cart')];
        yield 'equal object' => ['touch', $cart, $cart];
        yield 'page view' => ['bookkeeping', $cart, $view(static fn () => null)];
        yield 'page view that reads an object' => ['bookkeeping', $cart, $view(static fn (Store $session) => $session->get('cart'))];
        yield 'page view that sets an equal object' => ['bookkeeping', $cart, $view($cart)];
        yield 'object changed in place' => ['state', $cart, $view(static fn (Store $session) => $session->get('cart')->append(1))];
        yield 'nested _previous' => ['state', $cart, $view(static fn (Store $session) => $session->put('wizard._previous.url', '/b'))];
        yield 'new token' => ['state', $cart, $view(static fn (Store $session) => $session->regenerateToken())];
        yield 'flash' => ['state', $cart, $view(static fn (Store $session) => $session->flash('status'))];
        yield 'aged flash' => ['state', static fn (Store $session) => $session->flash('status'), $view(static fn () => null)];
        yield 'new ID with data' => ['state', $cart, static fn (Store $session) => $session->regenerate()];
        yield 'new ID after a logout' => ['bookkeeping', $cart, static function (Store $session): void {
            $session->invalidate();
            $session->regenerateToken();
        }];
    }

    /** @dataProvider provideRequests */
    #[DataProvider('provideRequests')]
    public function testCommitIsBookkeepingExactlyIfOnlyNavigationChanges(string $expected, ?\Closure $before, \Closure $action): void
    {
        foreach ([[TrackedStore::class, 'off'], [TrackedStore::class, 'on'], [Store::class, 'off']] as [$class, $locking]) {
            $id = bin2hex(random_bytes(20));
            foreach (array_filter([$before, $action]) as $step) {
                $store = new $class('session', $this->createHandler($locking), $id);
                $this->serve($store instanceof TrackedStore ? $store->initialize(null) : $store, $step);
            }
            $calls = array_values(array_diff($this->calls, ['session.destroy', 'session.release']));
            // With locking, a new ID also leaves a marker for the waiters of the old one.
            self::assertSame(['session.open', $expected], $locking === 'on' ? array_slice($calls, 0, 2) : $calls, "$class, locking $locking");
        }
    }

    public function testSessionIsDecryptedOnceAndEncryptedOnlyIfChanged(): void
    {
        $encrypter = new class (str_repeat('k', 16), 'AES-128-CBC') extends Encrypter {
            public array $uses = [];

            public function encrypt($value, $serialize = true)
            {
                $this->uses[] = 'encrypt';
                return parent::encrypt($value, $serialize);
            }

            public function decrypt($payload, $unserialize = true)
            {
                $this->uses[] = 'decrypt';
                return parent::decrypt($payload, $unserialize);
            }
        };
        $id = bin2hex(random_bytes(20));
        $count = static fn (Store $session) => $session->increment('n');
        foreach ([[$count, ['encrypt']], [$count, ['decrypt', 'encrypt']], [static fn () => null, ['decrypt']]] as [$action, $expected]) {
            $encrypter->uses = [];
            $handler = $this->createHandler('off', new Payload(encrypter: $encrypter));
            $this->serve((new TrackedEncryptedStore('session', $handler, $encrypter, $id))->initialize(null), $action);
            self::assertSame($expected, $encrypter->uses);
        }
    }

    private function serve(Store $store, \Closure $action): void
    {
        $this->calls = [];
        $store->start();
        $action($store);
        $store->save();
        self::assertSame([], $this->log->lines);
    }

    /** The handler belongs to a Unix user who may use nothing but sessions. */
    private function createHandler(string $locking, Payload $payload = new Payload()): CoatcheckSessionHandler
    {
        $client = $this->client();
        $transport = $this->createStub(TransportInterface::class);
        $transport->method('call')->willReturnCallback(function (string $method, array $params) use ($client) {
            $this->calls[] = match (true) {
                !str_starts_with($method, 'session.') => throw ExceptionFactory::create(RefusedException::class, "refused $method"),
                $method !== 'session.commit' => $method,
                isset($params['touch']) => 'touch',
                default => isset($params['bookkeeping']) ? 'bookkeeping' : 'state',
            };
            return $client->call($method, $params);
        });
        $options = new SessionOptions(['prefix' => $this->prefix, 'locking' => $locking]);
        return new CoatcheckSessionHandler(new Client($transport), $options, new CurrentRequest(), $this->log, $payload);
    }
}
