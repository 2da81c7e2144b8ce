<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\UserSessions;
use Coatcheck\Laravel\Tests\Support\DifferentialTestCase;
use Illuminate\Container\Container;
use Illuminate\Foundation\Application;
use Illuminate\Routing\Route;
use Illuminate\Session\Store;
use PHPUnit\Framework\Attributes\DataProvider;

/** Tests what is stored when several requests, or a request and a command, write one session. */
final class ConcurrentWriteTest extends DifferentialTestCase
{
    private const FORMATS = [
        'plain' => [],
        'encrypted' => ['session.encrypt' => true],
        'JSON' => ['session.serialization' => 'json'],
        'encrypted JSON' => ['session.encrypt' => true, 'session.serialization' => 'json'],
    ];

    private string $id;
    private string $driver = 'coatcheck';
    private int $hostCount = 0;

    /** @var array<string, mixed> */
    private array $config = [];

    protected function setUp(): void
    {
        parent::setUp();
        $this->id = bin2hex(random_bytes(20));
    }

    /** @return iterable<string, array{array<string, mixed>}> */
    public static function provideFormats(): iterable
    {
        foreach (self::FORMATS as $name => $config) {
            // Laravel 8 has no JSON sessions.
            if (!isset($config['session.serialization']) || property_exists(Store::class, 'serialization')) {
                yield $name => [$config];
            }
        }
    }

    /** @dataProvider provideFormats */
    #[DataProvider('provideFormats')]
    public function testLateWriteSurvivesAPoll(array $config): void
    {
        $this->config = $config;
        $this->assertOnBothDrivers([['order' => 7, 'status' => 'paid'], ['order' => 7]], function (): array {
            $this->request(function (Store $session): void {
                $session->save();
                $this->request(static fn (Store $poll) => $poll->put('last_seen', 1));
                $session->put('order', 7);
                $session->flash('status', 'paid');
            });
            return [$this->show('order', 'status'), $this->show('order', 'status')];
        });
    }

    /** @dataProvider provideFormats */
    #[DataProvider('provideFormats')]
    public function testLateWritesStoreOnlyTheirOwnKeys(array $config): void
    {
        $this->config = $config;
        foreach (['request' => $this->request(...), 'command' => $this->command(...)] as $name => $run) {
            $this->request(static fn (Store $session) => $session->put(['a' => 0, 'b' => 0, 'both' => 0, 'other' => 0]));
            $run(function (Store $session): void {
                $session->save();
                $this->request(static function (Store $other): void {
                    $other->put(['both' => 'earlier', 'other' => 1]);
                    $other->forget('a');
                });
                $session->put('both', 'later');
                $session->save();
                $session->forget('b');
            });
            self::assertSame(['both' => 'later', 'other' => 1], $this->show('a', 'b', 'both', 'other'), $name);
        }
    }

    /** @dataProvider provideFormats */
    #[DataProvider('provideFormats')]
    public function testLateWriteShowsEachFlashMessageOnce(array $config): void
    {
        $this->config = $config;
        $this->request(function (Store $session): void {
            $session->flash('seen', 'early');
            $session->flash('status', 'early');
            $session->save();
            $this->request(static fn (Store $other) => $other->flash('status', 'other'));
            $session->flash('note', 'late');
        });
        self::assertSame(['note' => 'late', 'status' => 'other'], $this->show('note', 'seen', 'status'));
        self::assertSame([], $this->show('note', 'seen', 'status'));
    }

    public function testLateReflashDoesNotRestoreAWithdrawnVerification(): void
    {
        $this->assertOnBothDrivers(false, function (): bool {
            $this->request(function (Store $session): void {
                $session->put('reset_user', 'attacker');
                $session->flash('verified', true);
                $session->save();
                $this->request(static fn (Store $other) => $other->put('reset_user', 'victim'));
                $session->reflash();
                $session->put('order', 7);
            });
            return $this->show('reset_user', 'verified') === ['reset_user' => 'victim', 'verified' => true];
        });
    }

    /** @dataProvider provideFormats */
    #[DataProvider('provideFormats')]
    public function testLateWriteWaitsForTheLockHolder(array $config): void
    {
        $this->config = $config + ['coatcheck.session.lock_wait' => 30];
        $action = ChildProcess::fork(fn (\Closure $report) => $this->request(function (Store $session) use ($report): void {
            $session->save();
            $report('saved');
            Daemon::eventually('another request holds the lock', fn () => $this->findLock() !== null);
            $session->put('order', 7);
        }));
        $action->receive();
        $this->request(function (Store $holder): void {
            Daemon::eventually('the late write is waiting', fn () => $this->findLock()['waiters'] === 1);
            $holder->put('last_seen', 1);
        });
        $action->wait();
        self::assertSame(['last_seen' => 1, 'order' => 7], $this->show('last_seen', 'order'));
    }

    public function testNeitherACommandNorALatePageViewWaitsForTheLock(): void
    {
        $page = $this->begin(static fn (Store $session) => $session->save(), static fn (Store $session) => $session->setPreviousUrl('/a'));
        $holder = $this->begin(static fn () => null);
        $page();
        $this->command(static fn (Store $session) => $session->put('online', true));
        $holder();
        self::assertSame(['_previous' => ['url' => '/a'], 'online' => true], $this->show('_previous', 'online'));
        self::assertSame([], $this->log->lines, 'a wait would have timed out');
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testLateWriteDoesNotUndoLogoutAlthoughTheIdIsInUseAgain(?bool $locking): void
    {
        $this->locking = $locking;
        $action = $this->begin(static fn (Store $session) => $session->save(), static fn (Store $session) => $session->put('user', 1));
        $this->request(static fn (Store $session) => $session->invalidate());
        $this->show();
        $action();
        self::assertSame([], $this->show('user'));
        self::assertStringContainsString('"reason":"destroyed"', $this->log->lines[0]);
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testStartingAgainDoesNotUndoLogoutAlthoughTheIdIsInUseAgain(?bool $locking): void
    {
        $this->locking = $locking;
        $this->request(function (Store $stream): void {
            $stream->put('user', 1);
            $stream->save();
            $this->request(static fn (Store $session) => $session->invalidate());
            $this->show();
            $stream->start();
            $stream->save();
            $stream->start();
        });
        self::assertSame([], $this->show('user'));
        self::assertStringContainsString('"reason":"destroyed"', $this->log->lines[0]);
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testStartingAgainAfterAWorkersRequestDoesNotUndoLogout(?bool $locking): void
    {
        $this->locking = $locking;
        $worker = $this->createNextHost();
        self::serveUnblocked($worker, $this->id, static fn (Store $session) => $session->put('user', 1));
        $this->request(static fn (Store $session) => $session->invalidate());
        $this->show();
        $session = $worker->make('session')->driver();
        $session->start();
        $session->save();
        self::assertSame([], $this->show('user'));
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testStartingARegeneratedSessionAgainDoesNotUndoLogout(?bool $locking): void
    {
        $this->locking = $locking;
        $worker = $this->createNextHost();
        self::serveUnblocked($worker, $this->id, function (Store $stream): void {
            $stream->put('user', 1);
            $stream->regenerate();
            $stream->save();
            $this->id = $stream->getId();
            $this->request(static fn (Store $session) => $session->invalidate());
            $stream->start();
        });
        self::serveUnblocked($worker, $this->id, static fn (Store $guest) => $guest->put('cart', 1));
        self::assertSame(['cart' => 1], $this->show('cart', 'user'));
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testStartingARegeneratedSessionAfterAWorkersRequestDoesNotUndoLogout(?bool $locking): void
    {
        $this->locking = $locking;
        $worker = $this->createNextHost();
        self::serveUnblocked($worker, $this->id, static function (Store $session): void {
            $session->put('user', 1);
            $session->regenerate();
        });
        $session = $worker->make('session')->driver();
        $this->id = $session->getId();
        $this->request(static fn (Store $session) => $session->invalidate());
        $this->show();
        $session->start();
        $session->save();
        self::assertSame([], $this->show('user'));
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testRegeneratedSessionCanBeStartedAgain(?bool $locking): void
    {
        $this->locking = $locking;
        $this->assertOnBothDrivers(['last_seen' => 1, 'order' => 7], function (): array {
            $this->request(function (Store $stream): void {
                $stream->regenerate();
                $stream->save();
                $this->id = $stream->getId();
                $this->request(static fn (Store $poll) => $poll->put('last_seen', 1));
                $stream->start();
                $stream->put('order', 7);
            });
            return $this->show('last_seen', 'order');
        });
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testWritingNothingToAnUnreadSessionLogsItsVisitorOut(?bool $locking): void
    {
        $this->locking = $locking;
        foreach (['', serialize([])] as $data) {
            $this->assertOnBothDrivers([], function () use ($data): array {
                $this->request(static fn (Store $session) => $session->put('user', 1));
                $this->createNextHost()->make('session')->driver()->getHandler()->write($this->id, $data);
                return $this->show('user');
            });
        }
    }

    public function testSecondSaveDoesNotStoreARejectedWrite(): void
    {
        $this->show();
        $this->request(function (Store $session): void {
            $this->client()->call('session.force_release', ['id' => $this->id, 'prefix' => $this->prefix]);
            $this->request(static fn (Store $successor) => $successor->put('n', 'newer'));
            $session->put('n', 'stale');
            $session->save();
        });
        self::assertSame(['n' => 'newer'], $this->show('n'));
    }

    /** @dataProvider provideFormats */
    #[DataProvider('provideFormats')]
    public function testLabelFollowsTheStoredResult(array $config): void
    {
        $this->config = $config;
        $login = 'login_web_' . sha1('guard');
        $countSessions = fn (string $user) => count((new UserSessions($this->client(), $this->prefix, $user, ''))->list());
        $this->request(function (Store $session) use ($login, $countSessions): void {
            $session->save();
            $this->request(static fn (Store $other) => $other->put($login, 'anne'));
            $session->put('order', 7);
            $session->save();
            self::assertSame(1, $countSessions('anne'));
            $session->put($login, 'bob');
            $session->save();
            self::assertSame([0, 1], [$countSessions('anne'), $countSessions('bob')]);
            $session->forget($login);
        });
        self::assertSame(0, $countSessions('bob'));
    }

    /** @dataProvider provideFormats */
    #[DataProvider('provideFormats')]
    public function testOverlappingRequestsCannotTakeOverAnAccount(array $config): void
    {
        $this->config = $config;
        $pairings = [
            ['holder', 'merge'], ['holder', 'timed out'], ['merge', 'merge'], ['merge', 'timed out'], ['timed out', 'timed out'],
        ];
        $changes = [['reset_user' => 'victim'], ['verified' => true]];
        foreach ($pairings as $kinds) {
            foreach ([[0, 1], [1, 0]] as $order) {
                $this->id = bin2hex(random_bytes(20));
                $this->request(static fn (Store $session) => $session->put('reset_user', 'attacker'));
                $bystander = $kinds[0] === 'holder' ? null : $this->begin(static fn () => null);
                $requests = array_map(fn (string $kind, array $change) => $this->begin(
                    // An early save must not turn the change into a late write.
                    static fn (Store $session) => $kind === 'holder' ? null : $session->save(),
                    static fn (Store $session) => $session->put($change),
                    isMergeRoute: $kind === 'merge',
                ), $kinds, $changes);
                $requests[$order[0]]();
                $requests[$order[1]]();
                $bystander?->__invoke();
                $winner = $kinds[0] === 'holder' ? 0 : $order[0];
                self::assertEquals(
                    $changes[$winner] + ['reset_user' => 'attacker'],
                    $this->show('reset_user', 'verified'),
                    "{$kinds[$order[0]]}, then {$kinds[$order[1]]}",
                );
            }
        }
    }

    /** @dataProvider provideFormats */
    #[DataProvider('provideFormats')]
    public function testPageViewOnAMergeRouteGivesWay(array $config): void
    {
        $this->config = $config;
        foreach ([['page', 'write'], ['write', 'page']] as [$first, $second]) {
            $this->request(static fn (Store $session) => $session->flash('status', 'saved'));
            $requests = [
                'page' => $this->begin(static fn (Store $session) => $session->setPreviousUrl("/$first"), isMergeRoute: true),
                'write' => $this->begin(static fn (Store $session) => $session->put('cart', $first), isMergeRoute: true),
            ];
            $requests[$first]();
            $requests[$second]();
            self::assertSame(['_previous' => ['url' => "/$first"], 'cart' => $first], $this->show('_previous', 'cart', 'status'));
        }
        self::assertSame([], $this->log->lines);
    }

    public function testMissingOrMalformedIdIsAMissingSession(): void
    {
        foreach ([null, '', 'not an ID'] as $id) {
            $this->assertOnBothDrivers('', fn () => $this->request(static function (Store $session) use ($id): string {
                $session->getHandler()->write($id, '');
                $session->getHandler()->destroy($id);
                return $session->getHandler()->read($id);
            }));
        }
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testWorkerStartsAnExpiredSessionAfresh(?bool $locking): void
    {
        $this->locking = $locking;
        $this->assertOnBothDrivers([1, 1, 2, 3], function (): array {
            $worker = $this->createNextHost();
            $count = fn () => $this->command(static fn (Store $session) => $session->increment('n'), $worker);
            $first = $count();
            if ($this->driver === 'redis') {
                $worker->make('session')->driver()->getHandler()->destroy($this->id); // all that an expiry does there
            } else {
                $this->client()->call('session.commit', ['id' => $this->id, 'prefix' => $this->prefix, 'touch' => true, 'ttl_ms' => 1]);
                Daemon::eventually('the session has expired', fn () => !$this->client()->sessionExists($this->id, $this->prefix));
            }
            return [$first, $count(), $count(), $count()];
        });
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testWorkerWritesASessionThatHasReusedADestroyedId(?bool $locking): void
    {
        $this->locking = $locking;
        $this->assertOnBothDrivers(['n' => 2], function (): array {
            $this->show();
            $this->request(static fn (Store $session) => $session->invalidate());
            $this->show();
            $worker = $this->createNextHost();
            $this->command(static fn (Store $session) => $session->increment('n'), $worker);
            $this->command(static fn (Store $session) => $session->increment('n'), $worker);
            return $this->show('n');
        });
    }

    public function testPageThatReadsAnotherSessionDoesNotLockItsVisitorOut(): void
    {
        foreach ([false, true] as $savesFirst) {
            $this->assertOnBothDrivers(['notice' => $savesFirst], function () use ($savesFirst): array {
                $this->show();
                self::serveUnblocked($this->createNextHost(), bin2hex(random_bytes(20)), function (Store $admin) use ($savesFirst): void {
                    if ($savesFirst) {
                        $admin->save();
                    }
                    $attributes = unserialize($admin->getHandler()->read($this->id));
                    $this->request(static fn (Store $visitor) => $visitor->increment('views'));
                    $admin->getHandler()->write($this->id, serialize(['notice' => $savesFirst] + $attributes));
                });
                return $this->show('notice');
            });
        }
        self::assertSame(['views' => 2], $this->show('views'));
    }

    private function assertOnBothDrivers(mixed $expected, \Closure $scenario): void
    {
        foreach (['redis', 'coatcheck'] as $driver) {
            $this->driver = $driver;
            self::assertSame($expected, $scenario(), $driver);
        }
        self::assertSame([], $this->log->lines);
    }

    /** Alternates between the hosts. A request that finds the session locked times out immediately. */
    private function createNextHost(): Application
    {
        $app = $this->createUnblockedHost($this->driver, $this->hostCount++ % 2);
        $app->make('config')->set($this->config + ['coatcheck.session.lock_failure' => 'unlocked']);
        return $app;
    }

    private function request(\Closure $action, bool $isMergeRoute = false): mixed
    {
        $outer = Container::getInstance();
        $route = new Route('POST', '/', []);
        $result = self::serveRoute($this->createNextHost(), $isMergeRoute ? $route->mergeSession() : $route, $this->id, $action);
        Container::setInstance($outer);
        return $result;
    }

    /** Pauses a request between two actions, and returns the function that finishes it. */
    private function begin(\Closure $before, ?\Closure $after = null, bool $isMergeRoute = false): \Closure
    {
        $fiber = new \Fiber($this->request(...));
        $fiber->start(static function (Store $session) use ($before, $after): void {
            $app = Container::getInstance();
            $before($session);
            \Fiber::suspend();
            Container::setInstance($app);
            $after?->__invoke($session);
        }, $isMergeRoute);
        return $fiber->resume(...);
    }

    private function command(\Closure $action, ?Application $app = null): mixed
    {
        $session = ($app ?? $this->createNextHost())->make('session')->driver();
        $session->flush();
        $session->setId($this->id);
        $session->start();
        $result = $action($session);
        $session->save();
        return $result;
    }

    /** @return array<string, mixed> what the next page view sees of the keys, sorted by key */
    private function show(string ...$keys): array
    {
        $attributes = $this->request(static fn (Store $session) => $session->only($keys));
        ksort($attributes);
        return $attributes;
    }

    /** @return array<string, mixed>|null */
    private function findLock(): ?array
    {
        return array_column($this->client()->heldLocks(), null, 'name')[SessionHandle::of($this->id)] ?? null;
    }
}
