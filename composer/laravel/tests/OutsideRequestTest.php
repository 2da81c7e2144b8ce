<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\BusyException;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\Laravel\Tests\Support\CustomStartSession;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\Laravel\Tests\Support\Site;
use Illuminate\Container\Container;
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Bootstrap\SetRequestForConsole;
use Illuminate\Foundation\Http\Kernel;
use Illuminate\Http\Request;
use Illuminate\Http\Response;
use Illuminate\Routing\Route;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\Store;
use PHPUnit\Framework\Attributes\DataProvider;

/**
 * Tests which reads lock the session in a process that the console has started, as it does commands,
 * WebSocket servers, feature tests and workers.
 */
final class OutsideRequestTest extends LaravelTestCase
{
    private string $id;

    protected function setUp(): void
    {
        parent::setUp();
        $this->id = $this->visit(null, static fn (Store $session) => $session->put('n', 1))['laravel_session'];
    }

    public function testWriteDoesNotReviveAnExpiredSession(): void
    {
        $this->locking = false;
        $session = $this->startSession($this->createConsoleApplication());
        $this->client()->call('session.commit', ['id' => $this->id, 'prefix' => $this->prefix, 'touch' => true, 'ttl_ms' => 1]);
        Daemon::eventually('the session has expired', fn () => !$this->client()->sessionExists($this->id, $this->prefix));
        $session->put('n', 'stale');
        $session->save();
        self::assertFalse($this->client()->sessionExists($this->id, $this->prefix));
    }

    public function testWriteDoesNotReplaceNewerData(): void
    {
        $session = $this->startSession($this->createConsoleApplication());
        self::assertFalse($this->isLocked());
        $this->visit($this->id, static fn (Store $session) => $session->put('n', 2));
        $session->put('online', true);
        $session->save();
        self::assertSame(['n' => 2, 'online' => true], $this->startSession($this->createConsoleApplication())->only(['n', 'online']));
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testWriteDoesNotUndoLogout(?bool $locking): void
    {
        $this->locking = $locking;
        $session = $this->startSession($this->createConsoleApplication());
        self::assertFalse($this->isLocked());
        $this->visit($this->id, static fn (Store $session) => $session->invalidate());
        $session->put('n', 'stale');
        $session->save();
        self::assertFalse($this->client()->sessionExists($this->id, $this->prefix));
    }

    /** @return iterable<string, array{?bool, bool, bool}> */
    public static function provideSecondReads(): iterable
    {
        foreach (self::provideLockingModes() as $mode => [$locking]) {
            yield "$mode, missing" => [$locking, false, false];
            yield "$mode, ID in use again" => [$locking, true, false];
            yield "$mode, forgotten" => [$locking, false, true];
        }
    }

    /** @dataProvider provideSecondReads */
    #[DataProvider('provideSecondReads')]
    public function testSecondReadDoesNotLetAnOlderStoreUndoLogout(?bool $locking, bool $isIdReused, bool $isForgotten): void
    {
        $this->locking = $locking;
        $app = $this->createConsoleApplication();
        $older = clone $this->startSession($app);
        if ($isForgotten) {
            $this->readManySessions($older->getHandler());
        }
        $this->visit($this->id, static fn (Store $session) => $session->invalidate());
        if ($isIdReused) {
            $this->visit($this->id, static fn () => null);
        }
        $this->startSession($app);
        $older->put('online', true);
        $older->save();
        self::assertNull($this->startSession($this->createConsoleApplication())->get('n'));
        self::assertStringContainsString('"reason":"destroyed"', $this->log->lines[0]);
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testSecondReadInARequestDoesNotUndoLogout(?bool $locking): void
    {
        $this->locking = $locking;
        $this->visit($this->id, function (Store $session): void {
            $session->save();
            $this->visit($this->id, static fn (Store $other) => $other->invalidate());
            $session->start();
        });
        self::assertFalse($this->client()->sessionExists($this->id, $this->prefix));
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testWriteFollowsTheLatestRead(?bool $locking): void
    {
        $this->locking = $locking;
        $app = $this->createConsoleApplication();
        $this->startSession($app);
        $this->visit($this->id, static fn (Store $session) => $session->put('n', 2));
        $session = $this->startSession($app);
        $session->increment('n');
        $session->save();
        self::assertSame(3, $this->startSession($this->createConsoleApplication())->get('n'));
    }

    public function testWriteToForgottenSessionIsRejected(): void
    {
        $session = $this->startSession($this->createConsoleApplication());
        $this->readManySessions($session->getHandler());
        $session->put('n', 'stale');
        $session->save();
        self::assertStringContainsString('"reason":"forgotten"', $this->log->lines[0]);
        self::assertSame(1, $this->startSession($this->createConsoleApplication())->get('n'));

        $session->regenerate();
        $session->save();
        self::assertTrue($this->client()->sessionExists($session->getId(), $this->prefix), 'regenerated ID');
        $session->setId(null);
        $session->start();
        $session->save();
        self::assertTrue($this->client()->sessionExists($session->getId(), $this->prefix), 'new ID');
    }

    public function testWriteToForgottenSessionIsStoredByDefault(): void
    {
        $this->locking = null;
        $session = $this->startSession($this->createConsoleApplication());
        $this->readManySessions($session->getHandler());
        $session->put('n', 2);
        $session->save();
        self::assertSame(2, $this->startSession($this->createConsoleApplication())->get('n'));
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testWriteToForgottenSessionAfterLogoutIsLogged(?bool $locking): void
    {
        $this->locking = $locking;
        $session = $this->startSession($this->createConsoleApplication());
        $this->readManySessions($session->getHandler());
        $this->visit($this->id, static fn (Store $session) => $session->invalidate());
        $session->save();
        self::assertFalse($this->client()->sessionExists($this->id, $this->prefix));
        self::assertStringContainsString('Failed to write session', $this->log->lines[0]);
    }

    public function testReadOnlyHomePageDoesNotDiscardTheWritesOfCommands(): void
    {
        $app = $this->createConsoleApplication(['coatcheck.session' => ['prefix' => $this->prefix, 'read_only' => ['/']]]);
        $session = $this->startSession($app);
        $session->put('n', 2);
        $session->save();
        self::assertSame(2, $this->startSession($this->createConsoleApplication())->get('n'));
    }

    public function testSessionStaysReadOnlyAfterItsRequestUntilATaskBegins(): void
    {
        $site = new Site($this->createApplication(['coatcheck.session' => ['prefix' => $this->prefix, 'read_only' => ['/']]]));
        $site->handle($this->id, static fn () => null);
        $site->app->make('request')->setRouteResolver(static fn () => new Route('GET', '/', []));
        $site->app->terminate();
        $session = $this->startSession($site->app);
        $session->put('n', 2);
        $session->save();
        self::assertSame(1, $this->startSession($this->createConsoleApplication())->get('n'));

        (new SetRequestForConsole())->bootstrap($site->app);
        Container::setInstance($site->app);
        $session = $this->startSession($site->app);
        $session->put('n', 3);
        $session->save();
        self::assertSame(3, $this->startSession($this->createConsoleApplication())->get('n'));
    }

    public function testSaveAfterFailedRereadOnAReadOnlyRouteDoesNothing(): void
    {
        $daemon = Daemon::start();
        $app = $this->createConsoleApplication(['coatcheck.dsn' => $daemon->socket]);
        $session = $this->startSession($app);
        $session->save();
        $app->make('request')->setRouteResolver(static fn () => (new Route('GET', '/', []))->readOnlySession());
        $app->make(StartSession::class); // begins the request
        $session->start();
        $app->terminate();
        $daemon->kill();
        Thrown::by($session->start(...), CoatcheckException::class);
        self::assertTrue($session->getHandler()->write($this->id, 'discarded'));
    }

    public function testLastWriteWinsIfLockingIsOff(): void
    {
        $config = ['coatcheck.session' => ['prefix' => $this->prefix, 'locking' => false]];
        $session = $this->startSession($this->createConsoleApplication($config));
        $this->visit($this->id, static fn (Store $session) => $session->put('n', 2), $config);
        $session->put('n', 'last');
        $session->save();
        self::assertSame('last', $this->startSession($this->createConsoleApplication())->get('n'));
    }

    public function testPageWaitsForTheRequestOfAnotherVisitorBeforeItWrites(): void
    {
        $impatient = ['coatcheck.session' => ['prefix' => $this->prefix, 'lock_wait' => 0, 'lock_failure' => 'fail']];
        $notify = fn () => $this->visit(null, function (Store $admin): void {
            $attributes = unserialize($admin->getHandler()->read($this->id));
            $admin->getHandler()->write($this->id, serialize(['notice' => true] + $attributes));
        }, $impatient);
        $this->visit($this->id, static fn () => Thrown::by($notify, BusyException::class));
        $notify();
        self::assertTrue($this->startSession($this->createConsoleApplication())->get('notice'));
    }

    public function testBindingARequestDoesNotLock(): void
    {
        $app = $this->createConsoleApplication();
        $app->instance('request', $this->createRequest());
        $this->startSession($app);
        self::assertFalse($this->isLocked());
    }

    /** @return iterable<string, array{string, bool}> */
    public static function provideRequests(): iterable
    {
        foreach (['route middleware', 'global middleware', 'subclass', 'controller'] as $starter) {
            yield $starter => [$starter, false];
            yield "$starter in a sandbox" => [$starter, true];
        }
    }

    /**
     * @param string $starter what starts the session
     * @param bool $isSandboxed whether each request has a clone of the application, as in Octane
     *
     * @dataProvider provideRequests
     */
    #[DataProvider('provideRequests')]
    public function testOnlyRequestsOfAWorkerLock(string $starter, bool $isSandboxed): void
    {
        $worker = $this->createConsoleApplication();
        $worker->make('session')->driver();
        $respond = fn () => new Response($this->isLocked() ? 'locked' : 'unlocked');
        $globalMiddleware = match ($starter) {
            'global middleware' => [StartSession::class, $respond],
            'subclass' => [CustomStartSession::class, $respond],
            default => [],
        };
        $route = $worker->make('router')->get('/', function () use ($starter, $respond): Response {
            if ($starter === 'controller') {
                $this->startSession(Container::getInstance());
            }
            return $respond();
        });
        $route->middleware($starter === 'route middleware' ? [StartSession::class] : []);

        for ($served = 0; $served < 2; $served++) {
            $app = $isSandboxed ? clone $worker : $worker;
            Container::setInstance($app);
            $kernel = new Kernel($app, $app->make('router'));
            array_map($kernel->pushMiddleware(...), $globalMiddleware);
            $request = $this->createRequest();
            $response = $kernel->handle($request);
            $kernel->terminate($request, $response);
            self::assertSame('locked', $response->getContent());

            $this->startSession($app);
            self::assertFalse($this->isLocked(), 'between requests');
        }
    }

    /** @param array<string, mixed> $config */
    private function createConsoleApplication(array $config = []): Application
    {
        $app = $this->createApplication($config);
        $app->bootstrapWith([SetRequestForConsole::class]);
        return $app;
    }

    private function readManySessions(\SessionHandlerInterface $handler): void
    {
        for ($count = 0; $count < 3; $count++) {
            $id = $this->visit(null, static fn (Store $session) => $session->put('text', str_repeat('x', 800_000)))['laravel_session'];
            $handler->read($id);
        }
    }

    private function createRequest(): Request
    {
        return Request::create('/', cookies: ['laravel_session' => $this->id]);
    }

    private function startSession(Container $app): Store
    {
        $session = $app->make('session')->driver();
        $session->setId($this->id);
        $session->start();
        return $session;
    }

    private function isLocked(): bool
    {
        return in_array(SessionHandle::of($this->id), array_column($this->client()->heldLocks(), 'name'), true);
    }
}
