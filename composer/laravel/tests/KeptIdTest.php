<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\Tests\Support\SpyTransport;
use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Coatcheck\Laravel\Session\CurrentRequest;
use Coatcheck\Laravel\Tests\Support\DifferentialTestCase;
use Coatcheck\Laravel\Tests\Support\Site;
use Illuminate\Auth\GenericUser;
use Illuminate\Foundation\Application;
use Illuminate\Session\Store;
use Illuminate\Support\Arr;
use PHPUnit\Framework\Attributes\DataProvider;

/** Tests logins after which the application restores the ID that Laravel has destroyed. */
final class KeptIdTest extends DifferentialTestCase
{
    private const LOGGED_IN = ['cart' => 'book', 'user' => 7];

    protected ?bool $locking = null;
    private string $driver = 'coatcheck';

    /** @var array<string, mixed> */
    private array $config = [];

    /** @return array<string, array{string, array<string, mixed>}> */
    public static function provideSetups(): array
    {
        return [
            'Redis' => ['redis', []],
            'default' => ['coatcheck', []],
            'encrypted' => ['coatcheck', ['session.encrypt' => true]],
            'locking' => ['coatcheck', ['coatcheck.session.locking' => true]],
            'merge mode' => ['coatcheck', ['coatcheck.session.locking' => 'merge']],
        ];
    }

    /** @dataProvider provideSetups */
    #[DataProvider('provideSetups')]
    public function testLoginKeepsSession(string $driver, array $config): void
    {
        $this->driver = $driver;
        $this->config = $config;
        $interludes = [
            'nothing' => null,
            'save' => static fn (Store $session) => $session->save(),
            'second regeneration' => static fn (Store $session) => $session->regenerate(true),
        ];
        foreach ($interludes as $name => $interlude) {
            $id = $this->fillCart();
            self::assertSame($id, $this->request($id, static fn (Store $session, Application $app) => self::logIn($session, $app, $interlude)));
            self::assertSame(self::LOGGED_IN, $this->readSession($id), $name);
        }
        self::assertSame([], $this->log->lines);
    }

    /** @dataProvider provideSetups */
    #[DataProvider('provideSetups')]
    public function testLoginOutsideRequestKeepsSession(string $driver, array $config): void
    {
        $this->driver = $driver;
        $this->config = $config;
        $id = $this->fillCart();
        $app = $this->createSite()->app;
        $session = $app->make('session')->driver();
        $session->setId($id);
        $session->start();
        self::logIn($session, $app);
        $session->save();
        self::assertSame(self::LOGGED_IN, $this->readSession($id));
    }

    public function testOlderRequestCannotUndoLogin(): void
    {
        $id = $this->fillCart();
        $this->request($id, function (Store $older) use ($id): void {
            $this->request($id, self::logIn(...));
            $older->put('cart', 'pen');
        });
        self::assertSame(self::LOGGED_IN, $this->readSession($id));
    }

    public function testOlderRequestCannotUndoLogoutByKeepingItsId(): void
    {
        $id = $this->fillCart();
        $cookie = $this->request($id, function (Store $older, Application $app) use ($id): void {
            $this->request($id, static fn (Store $session) => $session->invalidate());
            self::logIn($older, $app);
            self::logIn($older, $app);
        });
        self::assertNull($cookie);
        self::assertSame([], $this->readSession($id));
        self::assertStringContainsString('"reason":"destroyed"', $this->log->lines[0]);
    }

    public function testFirstRequestOfVisitorKeepsItsId(): void
    {
        self::assertSame(['user' => 7], $this->readSession($this->request(null, self::logIn(...))));
    }

    /** The second login of a double click destroys the ID again, and is itself rejected. */
    public function testLoginSurvivesDestructionDuringItsWrite(): void
    {
        $id = $this->fillCart();
        $opens = 0;
        $transport = new SpyTransport($this->client(), function (string $method) use ($id, &$opens): void {
            if ($method === 'session.open' && ++$opens === 2) {
                $this->client()->destroySession($id, prefix: $this->prefix);
            }
        });
        $options = new SessionOptions(['prefix' => $this->prefix, 'locking' => false]);
        $handler = new CoatcheckSessionHandler(new Client($transport), $options, new CurrentRequest(), $this->log);
        $site = $this->createSite();
        $site->app->make('session')->extend('coatcheck', fn () => $handler);
        $site->handle($id, self::logIn(...));
        self::assertSame(self::LOGGED_IN, $this->readSession($id));
        self::assertSame(3, $opens);
    }

    public function testLoginCannotUndoLaterLogout(): void
    {
        $id = $this->fillCart();
        $this->request($id, function (Store $session, Application $app) use ($id): void {
            self::logIn($session, $app);
            $session->save();
            $this->request($id, static fn (Store $later) => $later->invalidate());
            $session->put('cart', 'pen');
        });
        self::assertSame([], $this->readSession($id));
    }

    public function testIdThatWasDestroyedWithoutRegenerationStaysDestroyed(): void
    {
        $id = $this->fillCart();
        $site = $this->createSite();
        $site->resetLikeOctane();
        $site->handle($id, static function (Store $session, Application $app) use ($id): void {
            self::logIn($session, $app);
            $session->getHandler()->destroy($id);
        });
        self::assertSame([], $this->readSession($id));
    }

    public function testWorkersEarlierLogoutDoesNotLiftFencing(): void
    {
        $id = $this->fillCart();
        $site = $this->createSite();
        $site->handle($id, static fn (Store $session) => $session->invalidate());
        $site->app->terminate();
        $this->request($id, self::logIn(...));
        $site->resetLikeOctane();
        $site->handle($id, function (Store $older) use ($id): void {
            $this->request($id, static fn (Store $session) => $session->invalidate());
            $older->put('cart', 'pen');
        });
        self::assertSame([], $this->readSession($id));
    }

    public function testNewCommandCannotWriteDestroyedId(): void
    {
        $id = $this->fillCart();
        $this->request($id, static fn (Store $session) => $session->invalidate());
        $session = $this->createSite()->app->make('session')->driver();
        $session->setId($id);
        $session->start();
        $session->put('cart', 'pen');
        $session->save();
        self::assertSame([], $this->readSession($id));
        self::assertStringContainsString('"reason":"destroyed"', $this->log->lines[0]);
    }

    private static function logIn(Store $session, Application $app, ?\Closure $interlude = null): void
    {
        $id = $session->getId();
        $app->make('auth')->login(new GenericUser(['id' => 7, 'password' => 'hash']));
        $session->put('user', 7);
        $interlude?->__invoke($session);
        $session->setId($id);
    }

    private function fillCart(): string
    {
        return $this->request(null, static fn (Store $session) => $session->put('cart', 'book'));
    }

    /** @return array<string, mixed> */
    private function readSession(string $id): array
    {
        $this->request($id, static function (Store $session) use (&$attributes): void {
            $attributes = Arr::only($session->all(), ['cart', 'user']);
        });
        return $attributes;
    }

    /** Returns the response's session cookie. */
    private function request(?string $id, \Closure $action): ?string
    {
        $outer = Application::getInstance();
        $site = $this->createSite();
        $cookies = $site->handle($id, $action);
        $site->app->terminate();
        Application::setInstance($outer);
        return $cookies['laravel_session'] ?? null;
    }

    private function createSite(): Site
    {
        return new Site($this->createHost($this->driver, 0, $this->config + ['session.block' => false]));
    }
}
