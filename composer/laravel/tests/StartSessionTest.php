<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\SessionHandle;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\Tests\Packages\ChildProcess;
use Coatcheck\Tests\Packages\Thrown;
use Illuminate\Contracts\Cache\LockTimeoutException;
use Illuminate\Encryption\Encrypter;
use Illuminate\Foundation\Application;
use Illuminate\Http\Request;
use Illuminate\Http\Response;
use Illuminate\Routing\Route;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\Store;

/**
 * The session driver with Laravel's own middleware and session store.
 */
final class StartSessionTest extends LaravelTestCase
{
    public function testTheLockIsHeldFromStartToSaveAndTheNextRequestHasWhatTheFirstPut(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->put('name', 'Anne'));
        $this->serve($id, function (Store $session) use ($id): void {
            self::assertTrue($this->isLocked($id));
            self::assertSame([$id, 'Anne'], [$session->getId(), $session->get('name')]);
        });
        self::assertFalse($this->isLocked($id));
        self::assertSame([], $this->log->lines);
    }

    public function testTwentyRequestsAtOnceKeepTwentyWithoutABlockOnTheRoute(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->put('n', 0));
        ChildProcess::race(20, fn () => $this->serve($id, static fn (Store $session) => $session->increment('n')));
        $this->serve($id, static fn (Store $session) => self::assertSame(20, $session->get('n')));
    }

    public function testFlashedDataLivesForOneRequest(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->flash('status', 'saved'));
        $this->serve($id, static fn (Store $session) => self::assertSame('saved', $session->get('status')));
        $this->serve($id, static fn (Store $session) => self::assertNull($session->get('status')));
    }

    public function testTheOldIdStaysLockedUntilTheSessionHasMoved(): void
    {
        // whether the old session and the data are still there afterwards
        $ways = ['invalidate' => [false, false], 'regenerate' => [true, true], 'migrate' => [false, true]];
        foreach ($ways as $way => [$hasOld, $hasData]) {
            $id = $this->serve(null, static fn (Store $session) => $session->put('name', 'Anne'));
            $new = $this->serve($id, function (Store $session) use ($id, $way): void {
                $way === 'migrate' ? $session->migrate(true) : $session->$way(); // a login migrates
                self::assertSame($way !== 'invalidate', $this->isLocked($id));
            });
            self::assertFalse($this->isLocked($id));
            self::assertNotSame($id, $new);
            self::assertSame($hasOld, $this->client()->sessionExists($id, $this->prefix), $way);
            $this->serve($new, static fn (Store $session) => self::assertSame($hasData, $session->has('name'), $way));
        }
        self::assertSame([], $this->log->lines);
    }

    public function testAnExceptionThatNobodyTurnsIntoAResponseGivesTheLockBackWhenTheApplicationTerminates(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->put('n', 1));
        $app = $this->application();
        $fail = static function (Store $session): void {
            $session->put('n', 2);
            throw new \DomainException();
        };
        Thrown::by(fn () => $this->handle($app, $this->request($id), $fail), \DomainException::class);
        self::assertTrue($this->isLocked($id));
        $app->terminate();
        self::assertFalse($this->isLocked($id));
        $this->serve($id, static fn (Store $session) => self::assertSame(1, $session->get('n')));
    }

    public function testOneWorkerServesManyRequests(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->put('n', 0));
        $app = $this->application();
        foreach (range(1, 3) as $n) {
            $this->handle($app, $this->request($id), static function (Store $session) use ($n): void {
                self::assertSame($n - 1, $session->get('n'));
                $session->put('n', $n);
            });
            $app->terminate();
            $app->make('session')->driver()->flush();
        }
        $this->serve($id, static fn (Store $session) => self::assertSame(3, $session->get('n')));
    }

    public function testASaveOfATerminatingCallbackNeverOverwritesTheNextRequest(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->put('n', 1));
        $app = $this->application();
        $app->terminating(function () use ($app, $id): void {
            $this->serve($id, static fn (Store $session) => $session->put('n', 3));
            $session = $app->make('session')->driver();
            $session->put('n', 'stale');
            $session->save();
        });
        $this->handle($app, $this->request($id), static fn (Store $session) => $session->put('n', 2));
        $app->terminate();
        self::assertStringContainsString('"reason":"superseded"', $this->log->lines[0]);
        $this->serve($id, static fn (Store $session) => self::assertSame(3, $session->get('n')));
    }

    public function testARouteThatOnlyReadsWaitsForNobodyAndSavesNothing(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->put('n', 1));
        $holder = $this->handler();
        $holder->read($id);
        $request = $this->request($id, (new Route(['GET'], '/poll', static fn () => null))->readOnlySession());
        $this->handle($this->application(), $request, static function (Store $session): void {
            self::assertSame(1, $session->get('n'));
            $session->put('n', 2);
        });
        $holder->end();
        $this->serve($id, static fn (Store $session) => self::assertSame(1, $session->get('n')));
        self::assertSame([], $this->log->lines);
    }

    public function testPathsThatOnlyReadAreConfigured(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->put('n', 1));
        $app = $this->application(['coatcheck.session' => ['prefix' => $this->prefix, 'read_only' => ['poll/*']]]);
        $this->handle($app, $this->request($id, null, '/poll/news'), fn () => self::assertFalse($this->isLocked($id)));
        $this->handle($app, $this->request($id, null, '/other'), fn () => self::assertTrue($this->isLocked($id)));
    }

    public function testMergedRequestsWaitForNobodyAndKeepTheChangesOfAll(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->put('cart', ['a' => 1]));
        $route = (new Route(['GET'], '/widget', static fn () => null))->mergeSession();
        $common = ['prefix' => $this->prefix, 'merge_keys' => ['cart.*']];
        $holder = $this->application(['coatcheck.session' => $common]);
        $this->handle($holder, $this->request($id), function (Store $locked) use ($id, $route, $common): void {
            $locked->put('cart.locked', 1);
            $ways = ['site' => [['locking' => 'merge'], null], 'path' => [['merge' => ['widget']], null], 'route' => [[], $route]];
            foreach ($ways as $way => [$settings, $route]) {
                $app = $this->application(['coatcheck.session' => $settings + $common]);
                $request = $this->request($id, $route, '/widget');
                $this->handle($app, $request, static fn (Store $session) => $session->put("cart.$way", 1));
            }
        });
        $this->serve($id, static function (Store $session): void {
            self::assertEquals(['a' => 1, 'locked' => 1, 'site' => 1, 'path' => 1, 'route' => 1], $session->get('cart'));
        });
        self::assertSame([], $this->log->lines);
    }

    public function testAReadOnlyRequestMakesNoSession(): void
    {
        $app = $this->application(['coatcheck.session' => ['prefix' => $this->prefix, 'read_only' => ['*']]]);
        $id = $this->handle($app, $this->request(null), static fn (Store $session) => $session->put('n', 1));
        self::assertFalse($this->client()->sessionExists($id, $this->prefix));
    }

    public function testOthersSeeTheRouteAndNotTheAddress(): void
    {
        $id = $this->serve(null, static fn () => null);
        $route = new Route(['GET'], '/reset/{secret}', static fn () => null);
        $this->handle($this->application(), $this->request($id, $route, '/reset/s3cret'), function () use ($id): void {
            self::assertSame('GET reset/{secret}', $this->lockOf($id)['holders'][0]['script']);
        });
    }

    public function testLaravelsOwnBlockWorksBesideIt(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->put('n', 1));
        $route = (new Route(['GET'], '/blocked', static fn () => null))->block(10, 1);
        $this->handle($this->application(), $this->request($id, $route), function () use ($id): void {
            self::assertTrue($this->cache()->lock("session:$id", 10)->isLocked());
            $locks = $this->client()->heldLocks();
            self::assertContains('session:' . SessionHandle::of($id), array_column($locks, 'name'));
            self::assertStringNotContainsString(substr($id, 0, 6), json_encode($locks));
        });
        self::assertFalse($this->cache()->lock("session:$id", 10)->isLocked());
        $this->cache()->lock("session:$id", 10)->get();
        $blocked = fn () => $this->handle($this->application(), $this->request($id, $route), static fn () => null);
        Thrown::by($blocked, LockTimeoutException::class);
    }

    public function testAnEncryptedSession(): void
    {
        $config = ['session.encrypt' => true];
        $encrypter = new Encrypter(str_repeat('k', 16), 'AES-128-CBC');
        $serve = function (?string $id, callable $do) use ($config, $encrypter): string {
            $app = $this->application($config);
            $app->instance('encrypter', $encrypter);
            return $this->handle($app, $this->request($id), $do);
        };
        $id = $serve(null, static fn (Store $session) => $session->put('name', 'Anne'));
        $serve($id, static fn (Store $session) => self::assertSame('Anne', $session->get('name')));
        self::assertStringNotContainsString('Anne', $this->client()->openSession($id, prefix: $this->prefix)->data);
    }

    public function testALoginAfterAnEarlySaveIgnoresReadersInBetween(): void
    {
        $id = $this->serve(null, static fn (Store $session) => $session->put('name', 'Anne'));
        $new = $this->serve($id, function (Store $session) use ($id): void {
            $session->save();
            $this->serve($id, static fn (Store $reader) => $reader->get('name'));
            $session->migrate(true);
            $session->put('user', 7);
        });
        $this->serve($new, static fn (Store $session) => self::assertSame(7, $session->get('user')));
    }

    public function testJsonSessionsMergeDeclaredKeysAndReportConflicts(): void
    {
        $id = bin2hex(random_bytes(20));
        $handlers = [];
        for ($i = 0; $i < 12; $i++) {
            $handlers[$i] = $this->application([
                'session.serialization' => 'json',
                'coatcheck.session' => ['prefix' => $this->prefix, 'locking' => 'merge', 'merge_keys' => 'key*'],
            ])->make('session')->getHandler();
            $handlers[$i]->read($id);
        }
        for ($i = 0; $i < 10; $i++) {
            self::assertTrue($handlers[$i]->write($id, json_encode(["key$i" => 1, '_previous' => ['url' => "/$i"]])));
        }
        self::assertTrue($handlers[10]->write($id, '{"user":"alice"}'));
        self::assertFalse($handlers[11]->write($id, '{"verified":true}'));
        self::assertSame('conflict', $handlers[11]->lastError());
        self::assertCount(12, json_decode($handlers[0]->read($id), true));
    }

    /**
     * Serves a request with its own application, as php-fpm does.
     *
     * @return string the session's id after the request
     */
    private function serve(?string $id, callable $do): string
    {
        $app = $this->application();
        $after = $this->handle($app, $this->request($id), $do);
        $app->terminate();
        return $after;
    }

    private function handle(Application $app, Request $request, callable $do): string
    {
        $app->instance('request', $request);
        $app->make(StartSession::class)->handle($request, static function (Request $request) use ($do): Response {
            $do($request->session());
            return new Response('done');
        });
        return $request->session()->getId();
    }

    private function request(?string $id, ?Route $route = null, string $path = '/page'): Request
    {
        $request = Request::create("http://localhost$path", 'POST', [], $id === null ? [] : ['laravel_session' => $id]);
        if ($route !== null) {
            $request->setMethod('GET');
            $request->setRouteResolver(static fn () => $route);
        }
        return $request;
    }

    private function isLocked(string $id): bool
    {
        return $this->lockOf($id) !== null;
    }

    /** @return array<string, mixed>|null */
    private function lockOf(string $id): ?array
    {
        foreach ($this->client()->heldLocks() as $lock) {
            if ($lock['kind'] === 'session' && $lock['name'] === SessionHandle::of($id)) {
                return $lock;
            }
        }
        return null;
    }
}
