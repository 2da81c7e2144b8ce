<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\SessionHandle;
use Coatcheck\Laravel\Tests\Support\CustomStartSession;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Illuminate\Container\Container;
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Bootstrap\SetRequestForConsole;
use Illuminate\Foundation\Http\Kernel;
use Illuminate\Http\Request;
use Illuminate\Http\Response;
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

    public function testWriteDoesNotReplaceNewerData(): void
    {
        $session = $this->startSession($this->createConsoleApplication());
        self::assertFalse($this->isLocked());
        $this->visit($this->id, static fn (Store $session) => $session->put('n', 2));
        $session->put('n', 'stale');
        $session->save();
        self::assertSame('conflict', $session->getHandler()->lastError());
        self::assertSame(2, $this->startSession($this->createConsoleApplication())->get('n'));
    }

    public function testWriteDoesNotUndoLogout(): void
    {
        $session = $this->startSession($this->createConsoleApplication());
        self::assertFalse($this->isLocked());
        $this->visit($this->id, static fn (Store $session) => $session->invalidate());
        $session->put('n', 'stale');
        $session->save();
        self::assertFalse($this->client()->sessionExists($this->id, $this->prefix));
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
