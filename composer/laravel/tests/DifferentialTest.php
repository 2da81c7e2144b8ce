<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\SpyTransport;
use Coatcheck\Laravel\Cache\CoatcheckRepository;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Coatcheck\Laravel\Session\Conflict\Payload;
use Coatcheck\Laravel\Tests\Support\DifferentialTestCase;
use Coatcheck\Laravel\Tests\Support\Queue;
use Coatcheck\Laravel\Tests\Support\TimedJob;
use Illuminate\Cache\RateLimiter;
use Illuminate\Cache\Repository;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Bootstrap\SetRequestForConsole;
use Illuminate\Http\Request;
use Illuminate\Queue\Connectors\ConnectorInterface;
use Illuminate\Queue\MaxAttemptsExceededException;
use Illuminate\Queue\NullQueue;
use Illuminate\Queue\QueueManager;
use Illuminate\Queue\Worker;
use Illuminate\Queue\WorkerOptions;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\Store;
use Illuminate\Support\Carbon;
use Illuminate\Support\Defer\DeferredCallbackCollection;
use PHPUnit\Framework\Attributes\DataProvider;

/** Compares the cache, lock and session drivers with those for Redis. */
final class DifferentialTest extends DifferentialTestCase
{
    protected function tearDown(): void
    {
        Carbon::setTestNow();
        $this->createHost('coatcheck', 0)->make('cache')->getStore()->flushLocks();
        parent::tearDown();
    }

    /** @return iterable<string, array{\Closure(Repository, Repository, RateLimiter): mixed}> */
    public static function provideArguments(): iterable
    {
        $keys = ['empty' => '', 'false' => false, 'integer' => 7, 'binary' => "\0:\xff.", 'long' => str_repeat('k', 70_000)];
        foreach ($keys as $name => $key) {
            $use = static fn (Repository $a, Repository $b) => [
                $a->get($key), $a->add($key, 1, 60), $b->add($key, 2, 60), $b->increment($key), $a->decrement($key, 3),
                $b->get($key), $a->get("{$key}x"), $a->forever($key, 'v'), $b->pull($key), $a->forget($key),
                $a->putMany([(string) $key => 'w', 'x' => 'y'], 60), array_values($b->many(["$key", 'x'])),
                $b->put($key, 'z', 60), $a->get($key),
            ];
            yield "$name key" => [$use];
            yield "$name key with tags" => [static fn ($a, $b) => $use($a->tags('t'), $b->tags('t'))];
            yield "$name tag" => [static fn ($a, $b) => [
                $a->tags([$key])->put('k', 'v', 60), $b->tags([$key])->get('k'), $b->tags([$key])->flush(),
                $a->tags([$key])->get('k'),
            ]];
            yield "$name lock name" => [static fn ($a, $b) => [
                ($lock = $a->lock($key, 60))->get(), $b->lock($key, 60)->get(), $lock->release(), $b->lock($key)->get(),
            ]];
            yield "$name lock owner" => [static fn ($a, $b) => [
                ($lock = $a->lock('l', 60, $key))->get(), $lock->get(), $b->restoreLock('l', 'other')->release(),
                $b->restoreLock('l', $lock->owner())->release(), get_debug_type($lock->owner()),
            ]];
            yield "$name limiter key" => [static fn ($a, $b, $limiter) => [
                $limiter->hit("$key"), $limiter->hit("$key"), $limiter->tooManyAttempts("$key", 2),
            ]];
        }
        yield 'null key' => [static fn ($a) => [$a->get(null), $a->tags([null])->get(null), $a->forget(null)]];
        $ttls = [
            'null' => null, 'zero' => 0, 'negative' => -1, 'string' => '60', 'float' => 60.5, 'huge' => 10 ** 13,
            'interval' => new \DateInterval('PT1M'), 'past' => new \DateTimeImmutable('2001-01-01'),
        ];
        foreach ($ttls as $name => $ttl) {
            $use = static fn (Repository $a, Repository $b) => [
                $a->add('k', 'v', $ttl), $b->get('k'), $a->put('k', 'w', $ttl), $b->get('k'),
                $a->putMany(['k' => 'x'], $ttl), $b->get('k'),
            ];
            yield "$name TTL" => [$use];
            yield "$name TTL with tags" => [static fn ($a, $b) => $use($a->tags('t'), $b->tags('t'))];
            if ($ttl !== null && !is_string($ttl)) { // Carbon 3 rejects these
                yield "$name decay" => [static fn ($a, $b, $limiter) => [
                    $limiter->hit('k', $ttl), $limiter->hit('k', $ttl), $limiter->tooManyAttempts('k', 1),
                ]];
            }
        }
        $counters = ['string' => '5', 'float' => 5.0, 'fraction' => 5.5, 'text' => 'x', 'array' => [], 'largest' => PHP_INT_MAX];
        foreach ($counters as $name => $value) {
            yield "$name counter" => [static fn ($a, $b) => [$a->put('k', $value, 60), $b->increment('k'), $a->get('k')]];
        }
        yield 'amounts' => [static fn ($a) => array_map(static fn ($by) => $a->increment('k', $by), ['2', 3.0, -1, 0, true])];
        yield 'defaults' => [static fn ($a) => [$a->many(['x' => 'd', 'y']), $a->tags('t')->many(['x' => 'd', 'y'])]];
        yield 'lock durations' => [static fn ($a) => [
            $a->lock('a', '60')->get(), $a->lock('b', -1)->get(), $a->lock('c', 10 ** 13)->get(),
            $a->lock('d', 60)->block(PHP_INT_MAX), $a->lock('e', 60)->block('1', static fn () => 'ran'),
        ]];
        yield 'store of a tagged cache' => [static fn ($a, $b) => [
            $a->put('k', 'plain', 60), $a->tags('t')->put('k', 'tagged', 60), $b->tags('t')->getStore()->get('k'),
            $b->get($b->tags('t')->taggedItemKey('k')),
        ]];
    }

    /** @dataProvider provideArguments */
    #[DataProvider('provideArguments')]
    public function testArgumentsAreTreatedAlike(\Closure $scenario): void
    {
        $this->assertSameAsRedis(static fn (Application $a, Application $b) => $scenario(
            $a->make('cache')->store(),
            $b->make('cache')->store(),
            $a->make(RateLimiter::class),
        ));
    }

    public function testMethodsOfLaravel13(): void
    {
        if (!method_exists(Repository::class, 'flushLocks')) {
            self::markTestSkipped('requires Laravel 13');
        }
        $this->assertSameAsRedis(static function (Application $app): array {
            $cache = $app->make('cache')->store();
            $tagged = $cache->tags('t');
            $enter = static fn (Repository $cache, int $limit, \Closure $callback) => $cache->funnel(Queue::Mail)
                ->limit($limit)->block(0)->then($callback, static fn () => 'busy');
            $results = [];
            foreach ([$cache, $tagged] as $c) {
                $results[] = [
                    $c->touch(Queue::Mail, 60), $c->put(Queue::Mail, 1, 60), $c->increment(Queue::Mail),
                    $c->touch(Queue::Mail, 90), $c->integer(Queue::Mail), $c->touch(Queue::Mail, 0), $c->has(Queue::Mail),
                    $c->withoutOverlapping(Queue::Mail, static fn () => 'ran', owner: 7),
                    $enter($c, 0, static fn () => 'ran'),
                    $enter($cache, 1, static fn () => $enter($c, 1, static fn () => 'ran')),
                    ($lock = $c->lock('l', 60, ''))->get(), $lock->isOwnedBy(''), $lock->isOwnedBy(null), $lock->refresh(),
                    $lock->isOwnedByCurrentProcess(), $c->flushLocks(), $lock->isLocked(), $lock->refresh(5),
                ];
            }
            return [$results, $tagged->flushStale(), $cache->flushStaleTags(), $tagged->getName() === $cache->getName()];
        });
    }

    public function testFlexibleRefreshesOneKeyUnderEachTag(): void
    {
        if (!method_exists(Repository::class, 'flexible')) {
            self::markTestSkipped('requires Laravel 11');
        }
        $this->assertSameAsRedis(static function (Application $app): array {
            Application::setInstance($app);
            $deferred = $app->instance(DeferredCallbackCollection::class, new DeferredCallbackCollection());
            $cache = $app->make('cache')->store();
            $results = [];
            foreach (['first', 'second', 'third'] as $round => $value) {
                Carbon::setTestNow(Carbon::createFromTimestamp(time() + 20 * $round));
                foreach ([$cache, $cache->tags('a'), $cache->tags('b'), $cache->tags('a', 'b')] as $i => $c) {
                    $results[] = $c->flexible('k', [10, 600], static fn () => "$value $i");
                }
                $deferred->invoke();
            }
            return $results;
        });
    }

    /** Requests overlap because each operation can run others inside its callback. */
    public function testRandomOverlappingRequests(): void
    {
        $this->assertSameAsRedis(static function (Application ...$hosts): array {
            mt_srand((int) getenv('COATCHECK_TEST_SEED'));
            $log = [];
            $step = static function () use (&$step, &$log, $hosts): string {
                $host = $hosts[mt_rand(0, 1)];
                $tags = [null, ['a'], ['b'], ['a', 'b'], ['b', 'a']][mt_rand(0, 4)];
                $cache = $tags === null ? $host->make('cache')->store() : $host->make('cache')->tags($tags);
                $limiter = $host->make(RateLimiter::class);
                $key = 'k' . mt_rand(0, 1);
                $value = 'v' . count($log);
                $operation = mt_rand(0, 24);
                $result = match ($operation) {
                    0 => $cache->put($key, $value, 600),
                    1 => $cache->forever($key, $value),
                    2 => $cache->add($key, $value, 600),
                    3 => $cache->putMany(['k0' => $value, 'k1' => $value], 600),
                    4 => $cache->increment('n'),
                    5 => $cache->decrement('n', 2),
                    6 => $cache->forget($key),
                    7 => $cache->pull($key),
                    8 => $cache->flush(),
                    9, 10 => $cache->remember($key, 600, $step),
                    11 => $cache->lock($key, 600)->get($step),
                    12 => $cache->lock($key, 600, 'owner' . mt_rand(0, 1))->get(),
                    13 => $cache->restoreLock($key, 'owner' . mt_rand(0, 1))->release(),
                    14 => $cache->lock($key)->forceRelease(),
                    15 => $limiter->attempt("limit-$key", 2, $step, 600),
                    16 => $limiter->clear("limit-$key"),
                    17, 18, 19 => $cache->many(['k0', 'k1', 'n']),
                    default => $cache->get($key),
                };
                $log[] = json_encode([$operation, $tags, $key, self::normalize($result)]);
                return $value;
            };
            while (count($log) < 1500) {
                $step();
            }
            return $log;
        });
    }

    /**
     * An operation that takes several round trips is interrupted after each of them by another
     * host. The outcome must be one that Redis produces when the two run in either order.
     */
    public function testInterruptedOperationsAreAtomic(): void
    {
        $operations = [
            'get' => static fn (Repository $c) => $c->tags('a', 'b')->get('k'),
            'put' => static fn (Repository $c) => $c->tags('a', 'b')->put('k', 20, 600),
            'add' => static fn (Repository $c) => $c->tags('a', 'b')->add('k', 30, 600),
            'increment' => static fn (Repository $c) => $c->tags('a', 'b')->increment('k'),
            'forget' => static fn (Repository $c) => $c->tags('a', 'b')->forget('k'),
            'flush a tag' => static fn (Repository $c) => $c->tags('b')->flush(),
            'flush' => static fn (Repository $c) => $c->flush(),
        ];
        $redis = $this->createHost('redis', 0)->make('cache')->store();
        $other = $this->createHost('coatcheck', 1)->make('cache')->store();
        $client = $this->client();
        $prepare = static function (Repository $cache, ?string $initial): void {
            $cache->flush();
            $cache->tags('a', 'b')->put('k', $initial, $initial === null ? 0 : 600);
        };
        foreach ([null, '5'] as $initial) {
            foreach ($operations as $firstName => $first) {
                foreach ($operations as $secondName => $second) {
                    $allowed = [];
                    foreach ([[$first, $second], [1 => $second, 0 => $first]] as $order) {
                        $prepare($redis, $initial);
                        $results = array_map(static fn (\Closure $operation) => $operation($redis), $order);
                        $allowed[] = self::normalize([$results[0], $results[1], $operations['get']($redis)]);
                    }
                    for ($position = 1, $trips = 2; $position < $trips; $position++) {
                        $prepare($other, $initial);
                        $trips = 0;
                        $interrupt = static function () use (&$trips, &$secondResult, $position, $second, $other): void {
                            if (++$trips === $position) {
                                $secondResult = $second($other);
                            }
                        };
                        $store = new CoatcheckStore(new Client(new SpyTransport($client, $interrupt)), $this->prefix);
                        $outcome = self::normalize([$first(new CoatcheckRepository($store)), $secondResult, $operations['get']($other)]);
                        self::assertContains($outcome, $allowed, sprintf(
                            '"%s" after round trip %d of "%s": %s',
                            $secondName,
                            $position,
                            $firstName,
                            json_encode(compact('initial', 'outcome', 'allowed')),
                        ));
                    }
                }
            }
        }
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testParallelRequestsLoseNoUpdates(?bool $locking): void
    {
        $this->locking = $locking;
        $id = bin2hex(random_bytes(20));
        $this->assertSameAsRedis(function (Application $app) use ($id): array {
            $driver = $app->make('config')->get('cache.default');
            $cache = $app->make('cache')->store();
            $cache->put('text', '0', 600);
            $cache->tags('a', 'b')->put('tagged', 0, 600); // Laravel 8 races to create tag IDs
            $winners = ChildProcess::race(4, function (int $process) use ($driver, $id): int {
                $wins = 0;
                for ($n = 0; $n < 5; $n++) {
                    $host = $this->createHost($driver, $process % 2);
                    $cache = $host->make('cache')->store();
                    $cache->increment('text');
                    $cache->tags('a', 'b')->increment('tagged');
                    $wins += (int) $cache->add("once$n", 1, 600) + (int) $cache->tags('a')->add("once$n", 1, 600);
                    $cache->lock('l', 600)->betweenBlockedAttemptsSleepFor(1)
                        ->block(60, static fn () => $cache->put('locked', $cache->get('locked') + 1, 600));
                    $host->make(RateLimiter::class)->hit('hits', 600);
                    self::serve($host, $id, static fn (Store $session) => $session->increment('visits'));
                }
                return $wins;
            });
            self::assertSame($winners, array_filter($winners, is_int(...)));
            return [
                array_sum($winners), $cache->many(['text', 'locked', 'hits']), $cache->tags('a', 'b')->get('tagged'),
                self::serve($app, $id, static fn (Store $session) => $session->get('visits')),
            ];
        });
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testSessionLifecycle(?bool $locking): void
    {
        $this->locking = $locking;
        $this->assertSameAsRedis(static function (Application $app, Application $other): array {
            $actions = [
                static fn (Store $session) => $session->put('cart', ["\0\xff", 1.5, null]),
                static fn (Store $session) => $session->flash('status', 'saved'),
                static fn (Store $session) => $session->reflash(),
                static fn (Store $session) => $session->regenerate(),
                static fn (Store $session) => $session->put('user', 7),
                static fn (Store $session) => [$session->save(), $session->put('late', true)],
                static fn (Store $session) => [$session->migrate(true), $session->migrate(true)],
                static fn (Store $session) => $session->pull('user'),
                static fn (Store $session) => [$session->invalidate(), $session->flash('status', 'logged out')],
                static fn (Store $session) => $session->flush(),
            ];
            $read = static fn (Store $session) => array_diff_key($session->all(), ['_token' => 0]);
            $id = bin2hex(random_bytes(20));
            $results = [];
            foreach ($actions as $action) {
                $oldId = $id;
                $id = self::serve($app, $id, static function (Store $session) use ($action): string {
                    $action($session);
                    return $session->getId();
                });
                $results[] = [$id === $oldId, self::serve($other, $id, $read), self::serve($other, $oldId, $read)];
            }
            return $results;
        });
    }

    /** @return array<string, array{bool}> */
    public static function provideEncryption(): array
    {
        return ['plain' => [false], 'encrypted' => [true]];
    }

    /** @dataProvider provideEncryption */
    #[DataProvider('provideEncryption')]
    public function testWritesAfterEarlySaveSurviveReaders(bool $isEncrypted): void
    {
        foreach (['redis', 'coatcheck'] as $driver) {
            $action = $this->createUnblockedHost($driver, 0, $isEncrypted);
            $poller = $this->createUnblockedHost($driver, 1, $isEncrypted);
            $id = bin2hex(random_bytes(20));
            $poll = static fn () => self::serveUnblocked($poller, $id, static fn (Store $session) => $session->get('progress'));
            $seen = [];
            self::serveUnblocked($action, $id, static function (Store $session) use ($poll, &$seen): void {
                foreach ([10, 20, 30] as $progress) {
                    $session->put('progress', $progress);
                    $session->save();
                    $seen[] = $poll();
                }
                $session->put('progress', 'done');
            });
            self::assertSame([10, 20, 30, 'done'], [...$seen, $poll()], $driver);
        }
        self::assertSame([], $this->log->lines);
    }

    /** @dataProvider provideEncryption */
    #[DataProvider('provideEncryption')]
    public function testWriteAfterEarlySaveSurvivesNavigation(bool $isEncrypted): void
    {
        foreach (['redis', 'coatcheck'] as $driver) {
            $action = $this->createUnblockedHost($driver, 0, $isEncrypted);
            $page = $this->createUnblockedHost($driver, 1, $isEncrypted);
            $id = bin2hex(random_bytes(20));
            self::serveUnblocked($action, $id, static function (Store $session) use ($page, $id): void {
                $session->flash('status', 'started');
                $session->flash('job.step', 1);
                $session->put('cart', new \ArrayObject([1]));
                $session->save();
                self::serveUnblocked($page, $id, static fn (Store $other) => $other->setPreviousUrl('/page'));
                $session->put('result', 42);
            });
            $read = static fn (Store $session) => $session->only(['result', 'status']);
            self::assertSame(['result' => 42], self::serveUnblocked($page, $id, $read), $driver);
        }
        self::assertSame([], $this->log->lines);
    }

    /** @dataProvider provideEncryption */
    #[DataProvider('provideEncryption')]
    public function testWriteAfterEarlySaveSurvivesOverlappingNavigation(bool $isEncrypted): void
    {
        foreach (['redis', 'coatcheck'] as $driver) {
            $action = $this->createUnblockedHost($driver, 0, $isEncrypted);
            $page = $this->createUnblockedHost($driver, 1, $isEncrypted);
            foreach (['final write' => 'done', 'unchanged final write' => 50] as $name => $result) {
                $id = bin2hex(random_bytes(20));
                self::serveUnblocked($action, $id, static function (Store $session) use ($page, $id, $result): void {
                    $session->flash('status', 'started');
                    $session->save();
                    self::serveUnblocked($page, $id, static function (Store $other) use ($session): void {
                        $other->setPreviousUrl('/page');
                        $session->put('progress', 50);
                        $session->save();
                    });
                    $session->put('progress', $result);
                });
                $read = static fn (Store $session) => $session->only(['progress', 'status']);
                self::assertSame(['progress' => $result], self::serveUnblocked($page, $id, $read), "$driver, $name");
            }
        }
        self::assertCount(2, preg_grep('/^warning: .*Timed out waiting/', $this->log->lines));
        self::assertCount(2, $this->log->lines);
    }

    /** @dataProvider provideEncryption */
    #[DataProvider('provideEncryption')]
    public function testLockHolderThatChangesDataWinsOverLateWriteThatTimedOut(bool $isEncrypted): void
    {
        foreach (['redis', 'coatcheck'] as $driver) {
            $action = $this->createUnblockedHost($driver, 0, $isEncrypted);
            $page = $this->createUnblockedHost($driver, 1, $isEncrypted);
            $id = bin2hex(random_bytes(20));
            self::serveUnblocked($action, $id, static function (Store $session) use ($page, $id, $driver): void {
                $session->save();
                self::serveUnblocked($page, $id, static function (Store $other) use ($session): void {
                    $other->put('cart', 1);
                    $session->put('progress', 50);
                    $session->save();
                });
                self::assertSame(1, self::serveUnblocked($page, $id, static fn (Store $other) => $other->get('cart')), $driver);
            });
        }
    }

    /** @dataProvider provideEncryption */
    #[DataProvider('provideEncryption')]
    public function testWriteAfterEarlySaveDoesNotReplaceNewerData(bool $isEncrypted): void
    {
        $changes = [
            'value' => static fn (Store $other) => $other->put('cart.n', 2),
            'nested navigation key' => static fn (Store $other) => $other->put('cart._previous', ['url' => '/b']),
            'removed key' => static fn (Store $other) => $other->forget('cart'),
            'flashed value' => static fn (Store $other) => $other->flash('status', 'newer'),
            'CSRF token' => static fn (Store $other) => $other->regenerateToken(),
            'logout' => static fn (Store $other) => $other->invalidate(),
        ];
        $action = $this->createUnblockedHost('coatcheck', 0, $isEncrypted);
        $page = $this->createUnblockedHost('coatcheck', 1, $isEncrypted);
        $payload = new Payload(encrypter: $isEncrypted ? $page->make('encrypter') : null);
        foreach ($changes as $name => $change) {
            $id = bin2hex(random_bytes(20));
            $readStored = fn () => $payload->decode($this->client()->openSession($id, prefix: $this->prefix)->data);
            $newer = self::serveUnblocked($action, $id, static function (Store $session) use ($page, $id, $change, $readStored): array {
                $session->put('cart', ['n' => 1, '_previous' => ['url' => '/a']]);
                $session->flash('status', 'started');
                $session->save();
                self::serveUnblocked($page, $id, $change);
                $session->put('result', 42);
                return $readStored();
            });
            self::assertSame($name === 'logout' ? [] : $newer + ['result' => 42], $readStored(), $name);
        }
        self::assertCount(1, $this->log->lines);
    }

    public function testServerDoesNotLockAfterARequestHasTerminated(): void
    {
        foreach (['redis', 'coatcheck'] as $driver) {
            foreach ([[], [StartSession::class]] as $middleware) {
                $server = $this->createUnblockedHost($driver, 1);
                (new SetRequestForConsole())->bootstrap($server);
                $server->make('router')->get('/', static fn () => '')->middleware($middleware);
                $server->make('router')->dispatch(Request::create('/'));
                $server->terminate();
                $connection = $server->make('session')->driver();
                $connection->start();
                $web = $this->createUnblockedHost($driver, 0);
                self::assertSame('served', self::serveUnblocked($web, $connection->getId(), static fn () => 'served'), $driver);
            }
        }
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testServerDoesNotRetainEverySessionThatItReads(?bool $locking): void
    {
        $this->locking = $locking;
        foreach (['redis', 'coatcheck'] as $driver) {
            $web = $this->createUnblockedHost($driver, 0);
            $server = $this->createUnblockedHost($driver, 1)->make('session')->driver()->getHandler();
            $ids = array_map(static fn () => bin2hex(random_bytes(20)), range(1, 100));
            foreach ($ids as $id) {
                self::serveUnblocked($web, $id, static fn (Store $session) => $session->put('text', str_repeat('x', 100_000)));
            }
            gc_collect_cycles();
            $bytesBefore = memory_get_usage();
            foreach ($ids as $id) {
                $server->read($id);
            }
            self::assertLessThan(3 << 20, memory_get_usage() - $bytesBefore, $driver);
        }
    }

    /** @dataProvider provideEncryption */
    #[DataProvider('provideEncryption')]
    public function testServerThatReadsASessionDoesNotLockTheVisitorOut(bool $isEncrypted): void
    {
        foreach (['redis', 'coatcheck'] as $driver) {
            $web = $this->createUnblockedHost($driver, 0, $isEncrypted);
            $id = bin2hex(random_bytes(20));
            self::serveUnblocked($web, $id, static fn (Store $session) => $session->put('name', 'Anne'));

            $server = $this->createUnblockedHost($driver, 1, $isEncrypted);
            (new SetRequestForConsole())->bootstrap($server);
            $connection = $server->make('session')->driver();
            $connection->setId($id);
            $connection->start();
            self::assertSame('Anne', $connection->get('name'), $driver);
            self::serveUnblocked($web, $id, static fn (Store $session) => $session->setPreviousUrl('/page'));

            $connection->put('online', true);
            $connection->save();
            self::assertTrue(self::serveUnblocked($web, $id, static fn (Store $session) => $session->get('online')), $driver);
        }
        self::assertSame([], $this->log->lines);
    }

    public function testDefaultPrefixSharesSessionsExactlyWhenRedisDoes(): void
    {
        $connection = ['host' => self::redisSocket(), 'port' => 0];
        $variants = [
            'default' => [],
            'directory' => ['session.files' => '/srv/other'],
            'cookie' => ['session.cookie' => 'other'],
            'cache prefix' => ['cache.prefix' => 'other'],
            'store prefix' => ['cache.stores.redis.prefix' => 'other'],
            'session store' => ['session.store' => 'own', 'cache.stores.own' => ['driver' => 'redis', 'prefix' => 'own']],
            'client prefix' => ['database.redis.options.prefix' => 'a'],
            'connection option' => ['database.redis.options.prefix' => 'b', 'database.redis.default.options.prefix' => 'a'],
            'connection prefix' => ['database.redis.default.prefix' => 'a'],
            'database' => ['database.redis.default.database' => '1'],
            'connection' => ['session.connection' => 'locks'],
            'same database' => ['session.connection' => 'own', 'database.redis.own' => $connection],
        ];
        if (version_compare(Application::VERSION, '13.20', '>=')) {
            $variants['session prefix'] = ['session.prefix' => 'other'];
        }
        $id = bin2hex(random_bytes(20));
        $firstWriters = [];
        foreach (['redis', 'coatcheck'] as $driver) {
            foreach ($variants as $name => $settings) {
                $app = $this->createHost($driver, 0, $settings + ['coatcheck.session.prefix' => null]);
                $handler = $app->make('session')->driver()->getHandler();
                $firstWriters[$driver][$name] = $handler->read($id) ?: $name;
                $handler->write($id, $firstWriters[$driver][$name]);
            }
        }
        self::assertSame($firstWriters['redis'], $firstWriters['coatcheck']);
    }

    /** @return iterable<string, array{array<string, mixed>, string|null}> store settings, and an argument for setPrefix() */
    public static function provideStores(): iterable
    {
        yield 'default store' => [[], null];
        yield 'store with a prefix' => [['prefix' => 'own'], null];
        yield 'store with a connection' => [['connection' => 'locks'], null];
        yield 'store with a lock connection' => [['connection' => 'locks', 'lock_connection' => 'default'], null];
        yield 'setPrefix()' => [[], 'tenant'];
    }

    /**
     * @dataProvider provideStores
     * @param array<string, mixed> $store
     */
    #[DataProvider('provideStores')]
    public function testApplicationsShareCacheAndLocksExactlyWhenRedisDoes(array $store, ?string $newPrefix): void
    {
        $connection = ['host' => self::redisSocket(), 'port' => 0];
        $variants = [
            'default' => [],
            'name' => ['app.name' => 'other'],
            'cache prefix' => ['cache.prefix' => 'other'],
            'long cache prefix' => ['cache.prefix' => str_repeat('p', 300)],
            'store prefix' => ['cache.stores.redis.prefix' => 'other'],
            'client prefix' => ['database.redis.options.prefix' => 'a'],
            'connection prefix' => ['database.redis.default.prefix' => 'a'],
            'database' => ['database.redis.default.database' => '2'],
            'database in URL' => ['database.redis.default.url' => '?database=2'],
            'lock database' => ['database.redis.locks.database' => '3'],
            'connection' => ['cache.stores.redis.connection' => 'locks'],
            'no lock connection' => ['cache.stores.redis.lock_connection' => null],
            'same database' => ['cache.stores.redis.connection' => 'own', 'database.redis.own' => $connection],
        ];
        $key = $this->prefix;
        $results = [];
        foreach (['redis', 'coatcheck'] as $driver) {
            foreach ($variants as $name => $settings) {
                $app = $this->createHost($driver, count($results[$driver] ?? []) % 2, $settings + ['cache.prefix' => '']);
                $config = $app->make('config');
                $inherited = $driver === 'redis' && !isset($store['connection']) ? $config->get('cache.stores.redis') : [];
                $config->set("cache.stores.$driver", ['driver' => $driver] + $store + $inherited);
                $cache = $app->make('cache')->store();
                if ($newPrefix !== null) {
                    $cache->getStore()->setPrefix($newPrefix);
                }
                $results[$driver][$name] = [
                    'value' => $cache->remember($key, 600, static fn () => $name),
                    'tagged value' => $cache->tags($key)->remember($key, 600, static fn () => $name),
                    'hits' => $app->make(RateLimiter::class)->hit("$key-hits", 600),
                    'lock' => $cache->lock("$key-lock", 600)->get(),
                ];
            }
        }
        self::assertSame($results['redis'], $results['coatcheck']);
    }

    /** @return iterable<string, array{string, string, array<string, mixed>}> a client, the setting that differs, and others */
    public static function provideRedisOptions(): iterable
    {
        yield 'phpredis database' => ['phpredis', 'options.database', ['default.database' => 0]];
        yield 'phpredis connection database' => ['phpredis', 'default.options.database', ['options.database' => 1]];
        yield 'prefix beside a connection prefix' => ['phpredis', 'options.prefix', ['default.prefix' => 'a']];
        yield 'connection prefix beside a prefix' => ['predis', 'default.prefix', ['options.prefix' => 'a']];
        yield 'Predis parameters' => ['predis', 'options.parameters.database', []];
        yield 'Predis connection parameters' => ['predis', 'default.options.parameters.database', []];
        yield 'Predis database' => ['predis', 'default.database', ['options.database' => 1, 'options.parameters.database' => 1]];
    }

    /**
     * Each setting separates applications on Redis in at least one version of Laravel.
     *
     * @dataProvider provideRedisOptions
     * @param array<string, mixed> $shared
     */
    #[DataProvider('provideRedisOptions')]
    public function testRedisOptionSeparatesApplications(string $client, string $setting, array $shared): void
    {
        $isFirst = [];
        foreach (['3', '4', '3'] as $value) {
            $app = $this->createHost('coatcheck', 0);
            foreach (['client' => $client, $setting => $value] + $shared as $name => $option) {
                $app->make('config')->set("database.redis.$name", $option);
            }
            $isFirst[] = $app->make('cache')->add('key', 1, 600);
        }
        self::assertSame([true, true, false], $isFirst);
    }

    public function testApplicationsShareLimitersExactlyWhenRedisDoes(): void
    {
        $variants = [
            'default' => [],
            'client prefix' => ['database.redis.options.prefix' => 'a'],
            'database' => ['database.redis.default.database' => 2],
            'cache database' => ['database.redis.cache.database' => 3],
        ];
        $skeleton = [
            'cache.stores.redis' => ['driver' => 'redis', 'connection' => 'cache', 'lock_connection' => 'default'],
            'database.redis.cache' => ['host' => self::redisSocket(), 'port' => 0, 'database' => 1],
        ];
        $refuse = static fn () => false;
        $results = [];
        foreach (['redis', 'coatcheck'] as $driver) {
            $getLimiters = fn (int $host, array $settings) => $this->createHost($driver, $host, $skeleton + $settings)
                ->make($driver === 'redis' ? 'redis' : 'cache');
            foreach ($variants as $name => $settings) {
                $first = $getLimiters(0, []);
                $second = $getLimiters(1, $settings);
                $limiters = [
                    'funnel' => fn ($manager) => $manager->funnel("$this->prefix$name")->limit(1),
                    'throttle' => fn ($manager) => $manager->throttle("$this->prefix$name")->allow(1)->every(600),
                ];
                foreach ($limiters as $kind => $limit) {
                    $enterSecond = static fn () => $limit($second)->block(0)->then(static fn () => true, $refuse);
                    $results[$driver][$name][$kind] = $limit($first)->then($enterSecond);
                }
            }
        }
        self::assertSame($results['redis'], $results['coatcheck']);
    }

    /** The waits outlast ChildProcess::receive(), so only the job's timeout can end them in time. */
    public function testJobTimesOutWhileItWaitsForALock(): void
    {
        $this->assertSameAsRedis(function (Application $holder, Application $worker): string {
            $holder->make('cache')->lock('report', 600)->get();
            return $this->awaitJobFailure($worker, static fn () => $worker->make('cache')->lock('report', 600)->block(600));
        });
    }

    public function testJobTimesOutWhileItWaitsForASession(): void
    {
        $this->assertSameAsRedis(function (Application $holder, Application $worker): string {
            $worker->make('config')->set('coatcheck.session.lock_wait', 600);
            $id = bin2hex(random_bytes(20));
            self::serve($holder, $id, static fn (Store $session) => $session->put('key', 'value'));
            $job = static fn () => self::serve($worker, $id, static fn () => null);
            return self::serve($holder, $id, fn () => $this->awaitJobFailure($worker, $job));
        });
    }

    /** Runs a TimedJob in a queue worker, and returns the class of the exception that fails it. */
    private function awaitJobFailure(Application $app, \Closure $handle): string
    {
        $exceptionHandler = $this->createStub(ExceptionHandler::class);
        $connector = $this->createStub(ConnectorInterface::class);
        $child = ChildProcess::fork(static function (\Closure $report) use ($app, $handle, $exceptionHandler, $connector): void {
            $job = new TimedJob($app, $handle, static fn (\Throwable $e) => $report($e::class));
            $connector->method('connect')->willReturn(new class ($job) extends NullQueue {
                public function __construct(private readonly TimedJob $job)
                {
                }

                public function pop($queue = null): TimedJob
                {
                    return $this->job;
                }
            });
            $app->make('config')->set('queue.connections.test', ['driver' => 'test']);
            $manager = new QueueManager($app);
            $manager->addConnector('test', static fn () => $connector);
            $worker = new Worker($manager, $app->make('events'), $exceptionHandler, static fn () => false);
            $worker->setCache($app->make('cache')->store())->daemon('test', 'default', new WorkerOptions(memory: 1024));
        });
        $failure = $child->wait(); // the worker kills itself
        self::assertTrue(is_a($failure, MaxAttemptsExceededException::class, true), $failure);
        return $failure;
    }
}
