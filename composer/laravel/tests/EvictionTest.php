<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Illuminate\Auth\GenericUser;
use Illuminate\Cache\RateLimiter;
use Illuminate\Foundation\Application;
use Illuminate\Session\Store;
use PHPUnit\Framework\Attributes\DataProvider;

final class EvictionTest extends LaravelTestCase
{
    private Daemon $daemon;

    protected function setUp(): void
    {
        parent::setUp();
        $this->daemon = Daemon::startSmall();
        $this->app = $this->createApplication([
            'coatcheck.dsn' => $this->daemon->socket,
            'cache.stores.state' => ['driver' => 'coatcheck', 'prefix' => 'state', 'evictable' => false],
        ]);
    }

    protected function tearDown(): void
    {
        $this->daemon->stop();
        parent::tearDown();
    }

    public function testCacheEntriesAreEvicted(): void
    {
        TestEnvironment::skipInQuickTier();
        $cache = $this->cache();
        $large = str_repeat('x', 300);
        $cache->put('put', $large, 600);
        $cache->tags(['tag'])->forever('forever', 1);
        $cache->putMany(['many' => $large], 600);
        $cache->put('illuminate:cache:flexible:created:key', $large, 600);
        $this->daemon->overflow(static fn (string $key, string $value) => $cache->tags(["$key-tag"])->forever($key, $value));

        self::assertSame([], array_filter($cache->many(['put', 'many', 'illuminate:cache:flexible:created:key'])));
        self::assertNull($cache->tags(['tag'])->get('forever'));
        self::assertSame([], $this->store()->tagIds()->scan('tag:overflow0-tag')[1], 'unused tag IDs must not accumulate');
    }

    /** Statamic lists its pages in such an entry, which visitors never read. */
    public function testUntaggedForeverEntriesAndSmallValuesOutlastTheOthers(): void
    {
        $cache = $this->cache();
        $cache->forever('page', 'html');
        $cache->forever('list', ['page']);
        $cache->put('revoked', true, 600);
        $cache->putMany(['code' => 123456, 'fragment' => str_repeat('x', 300)], 600);
        $this->daemon->overflow(static fn (string $key, string $value) => $cache->get('page') && $cache->put($key, $value, 600));
        self::assertSame(['page' => 'html', 'list' => ['page']], $cache->many(['page', 'list']));
        self::assertSame(['revoked' => true, 'code' => 123456, 'fragment' => null], $cache->many(['revoked', 'code', 'fragment']));

        $this->daemon->overflow(static fn (string $key, string $value) => $cache->forever($key, $value));
        self::assertNull($cache->get('list'), 'they stay evictable');
    }

    /** @dataProvider provideLockingModes */
    #[DataProvider('provideLockingModes')]
    public function testLoginSurvivesFloodsDuringItsRequest(?bool $locking): void
    {
        TestEnvironment::skipInQuickTier();
        $this->locking = $locking;
        $config = ['coatcheck.dsn' => $this->daemon->socket];
        $logIn = static fn (Store $session, Application $app) => $app->make('auth')->login(new GenericUser(['id' => 7]));
        $id = $this->visit(null, $logIn, $config)['laravel_session'];
        $this->visit($id, function (Store $session): void {
            $bots = $this->app->make(ClientInterface::class);
            $this->daemon->overflow(function (string $key, string $value) use ($bots): bool {
                $bots->commitSession($key, 0, $value, 600, prefix: $this->prefix);
                return $this->cache()->forever($key, $value);
            });
            $session->put('cart', 1);
        }, $config);

        $this->visit($id, static fn (Store $session) => self::assertSame(1, $session->get('cart')), $config);
        $this->visit(null, $logIn, $config);
        self::assertCount(2, $this->handler($config)->userSessions(7)->list());
        self::assertSame([], $this->log->lines);
    }

    public function testStateSurvives(): void
    {
        $cache = $this->cache();
        $cache->add('added', 1, 600);
        $cache->increment('counter');
        $cache->put('initialized', 0, 600);
        $cache->increment('initialized');
        $cache->forever('illuminate:queue:restart', 1);
        $cache->put('illuminate:foundation:down', 1);
        $cache->put('illuminate:schedule:interrupt', 1, 600);
        $this->daemon->overflow();

        $keys = [
            'added', 'counter', 'initialized', 'illuminate:queue:restart', 'illuminate:foundation:down',
            'illuminate:schedule:interrupt',
        ];
        self::assertSame(array_fill_keys($keys, 1), $cache->many($keys));
    }

    public function testTaggedStateSurvivesUntilItsTagIsFlushed(): void
    {
        TestEnvironment::skipInQuickTier();
        $added = $this->cache()->tags(['a']);
        $counted = $this->cache()->tags(['b', 'c']);
        $added->add('key', 1, 600);
        $counted->put('key', 0, 600);
        $counted->increment('key');
        $this->daemon->overflow();

        self::assertSame([1, 1], [$added->get('key'), $counted->get('key')]);
        $added->flush();
        $counted->flush();
        $values = $this->store()->client()->bucket($this->store()->valuesBucket());
        self::assertSame([], iterator_to_array($values->keys()), 'a flush must free what cannot be evicted');
    }

    public function testTagIdsOutliveTheirStateUntilFlushed(): void
    {
        TestEnvironment::skipInQuickTier();
        $added = $this->cache()->tags(['a']);
        $counted = $this->cache()->tags(['b']);
        $added->add('key', 1, 1);
        $counted->increment('key');
        $counted->forget('key');
        $this->daemon->overflow();
        Daemon::eventually('the added value expires', static fn () => $added->get('key') === null);

        self::assertCount(2, [...$this->store()->tagIds()->keys()]);
        $added->flush();
        self::assertSame(['tag:b:key'], [...$this->store()->tagIds()->keys()]);
        $this->cache()->flush();
        self::assertSame([], [...$this->store()->tagIds()->keys()]);
    }

    public function testRateLimitsSurvive(): void
    {
        $limiters = ['atomic' => $this->app->make(RateLimiter::class), 'stock' => new RateLimiter($this->cache())];
        foreach ($limiters as $key => $limiter) {
            $limiter->hit($key, 600);
        }
        $throttle = fn () => $this->cache()->throttle('mails')->allow(1)->every(600)->block(0)
            ->then(static fn () => 'sent', static fn () => 'limited');
        $throttle();
        $this->daemon->overflow();

        foreach ($limiters as $key => $limiter) {
            self::assertTrue($limiter->tooManyAttempts($key, 1), $key);
        }
        self::assertSame('limited', $throttle());
    }

    public function testLongLimiterKeysDoNotExhaustMemory(): void
    {
        $limiter = $this->app->make(RateLimiter::class);
        $email = static fn (int $i): string => str_repeat('x', 30_000) . "$i@example.com";
        for ($i = 0; $i < 300; $i++) {
            $limiter->hit($email($i), 600);
        }

        self::assertSame(2, $limiter->hit($email(0), 600));
        self::assertTrue($this->cache()->add('state', 1, 600));
    }

    public function testStoreCanOptOut(): void
    {
        $state = $this->app->make('cache')->store('state');
        $state->put('put', 1, 600);
        $state->putMany(['many' => 1], 600);
        $state->tags(['a'])->forever('tagged', 1);
        $this->daemon->overflow();

        self::assertSame([1, 1, 1], [$state->get('put'), $state->get('many'), $state->tags(['a'])->get('tagged')]);
    }
}
