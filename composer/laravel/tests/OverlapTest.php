<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Laravel\Tests\Support\OverlapTestCase;
use Coatcheck\Laravel\Tests\Support\RequestKinds;
use Illuminate\Foundation\Application;
use Illuminate\Session\Store;
use Illuminate\Support\Arr;
use PHPUnit\Framework\Attributes\DataProvider;

/** Tests each rule by which the default mode resolves overlapping writes. */
final class OverlapTest extends OverlapTestCase
{
    /** @dataProvider provideFormats */
    #[DataProvider('provideFormats')]
    public function testIndependentWritesAndPushesAreAllKept(array $config): void
    {
        $this->config = $config;
        foreach ([$this->logIn([]), $this->request(null, static fn () => null)] as $id) {
            $write = static fn (string $key) => static function (Store $session) use ($key): void {
                $session->put(["cart.$key" => 1, $key => 1]);
                $session->push('uploads', $key);
            };
            $this->overlap($id, $write('a'), $write('b'), $write('c'));
            self::assertEquals(
                ['cart' => ['a' => 1, 'b' => 1, 'c' => 1], 'a' => 1, 'b' => 1, 'c' => 1, 'uploads' => ['a', 'b', 'c']],
                Arr::only($this->readSession($id), ['cart', 'a', 'b', 'c', 'uploads']),
            );
        }
        self::assertSame([], $this->log->lines);
    }

    /** @return iterable<string, array{\Closure}> */
    public static function provideReadsOfTheCart(): iterable
    {
        yield 'get' => [static fn (Store $session) => $session->get('cart.pen')];
        yield 'has' => [static fn (Store $session) => $session->has('cart')];
        yield 'exists' => [static fn (Store $session) => $session->exists('cart.pen')];
        yield 'only' => [static fn (Store $session) => $session->only(['cart'])];
        yield 'except' => [static fn (Store $session) => $session->except(['other'])];
        yield 'all' => [static fn (Store $session) => $session->all()];
        yield 'a push beside a write' => [static function (Store $session): void {
            $session->push('cart', 'ink');
            $session->forget('cart.0');
        }];
        if (method_exists(Store::class, 'macro')) { // Laravel 10 or later
            yield 'macro' => [static function (Store $session): void {
                Store::macro('peek', fn () => $this->attributes);
                $session->peek();
            }];
        }
    }

    /** @dataProvider provideReadsOfTheCart */
    #[DataProvider('provideReadsOfTheCart')]
    public function testLaterRequestStaysWholeIfItHasReadTheChange(\Closure $read): void
    {
        $id = $this->logIn(['cart' => ['book' => 1]]);
        $this->overlap($id, static fn (Store $session) => $session->put('cart.pen', 'secret'), static function (Store $session) use ($read): void {
            $read($session);
            $session->put('total', 10);
        });
        self::assertSame(['cart' => ['book' => 1], 'total' => 10], Arr::only($this->readSession($id), ['cart', 'total']));
        self::assertCount(1, $this->log->lines);
        self::assertMatchesRegularExpression('/->block\(\).* coatcheck\.session\.merge_keys.*"keys":\["cart"\]/', $this->log->lines[0]);
        self::assertStringNotContainsString('secret', $this->log->lines[0]);
    }

    public function testObjectThatIsChangedInPlaceCountsAsReadAndWritten(): void
    {
        $id = $this->logIn(['cart' => new \ArrayObject()]);
        $add = static fn (string $item) => static fn (Store $session) => $session->get('cart')->append($item);
        $this->overlap($id, static fn (Store $session) => $session->put('theme', 'dark'), $add('pen'));
        $this->overlap($id, $add('ink'), static fn (Store $session) => $session->put('locale', 'de'));
        self::assertSame([], $this->log->lines);

        $this->overlap($id, $add('lamp'), static fn (Store $session) => $session->push('cart', 'desk'));
        $stored = $this->readSession($id);
        self::assertSame([['pen', 'ink', 'desk'], 'dark', 'de'], [$stored['cart']->getArrayCopy(), $stored['theme'], $stored['locale']]);
        self::assertCount(1, $this->log->lines);
    }

    public function testForeignStoreAndSecondStartReplaceTheWholeSession(): void
    {
        $id = $this->logIn();
        $handler = $this->createUnblockedHost('coatcheck', 0)->make('session')->getHandler();
        $foreign = new Store('laravel_session', $handler, $id);
        $foreign->start();
        $this->request($id, static fn (Store $session) => $session->put('theme', 'dark'));
        $foreign->put('locale', 'de');
        $foreign->save();
        self::assertSame(['locale' => 'de'], Arr::only($this->readSession($id), ['theme', 'locale']));

        $this->request($id, function (Store $session) use ($id): void {
            $session->start();
            $this->request($id, static fn (Store $other) => $other->put('theme', 'dark'));
            $session->put('locale', 'fr');
        });
        self::assertSame(['locale' => 'fr'], Arr::only($this->readSession($id), ['theme', 'locale']));
    }

    public function testMergeKeysAreLeftOutOfTheComparison(): void
    {
        $this->config = ['coatcheck.session.merge_keys' => ['stats.*']];
        $id = $this->logIn();
        $act = static fn (string $key) => static function (Store $session) use ($key): void {
            $session->increment('stats.views');
            $session->put($key, true);
        };
        $this->overlap($id, $act('a'), $act('b'));
        self::assertEquals(['stats' => ['views' => 1], 'a' => true, 'b' => true], Arr::only($this->readSession($id), ['stats', 'a', 'b']));
    }

    public function testEarlierRequestStaysIfItChangedTheSameKeysAndMore(): void
    {
        $id = $this->logIn();
        $this->overlap($id, static fn (Store $session) => $session->put(['seen' => 1, 'order' => 5]), static function (Store $session): void {
            $session->put('seen', 2);
            $session->save();
            self::assertSame('conflict', $session->getHandler()->lastError());
        });
        self::assertSame(['seen' => 1, 'order' => 5], Arr::only($this->readSession($id), ['seen', 'order']));
        self::assertStringContainsString('"keys":["seen"]', $this->log->lines[0]);
    }

    public function testChangeOfUserIsNotUndoneAndMovesTheLabel(): void
    {
        foreach (['locale', 'new CSRF token', 'flash'] as $name) {
            $id = $this->logIn();
            $impersonate = static fn (Store $session, Application $app) => $session->put($app->make('auth')->getName(), $name);
            $this->overlap($id, $impersonate, RequestKinds::all()[$name]);
            self::assertSame([$name, 'book'], array_values(Arr::except($this->readSession($id), '_flash')));
            self::assertCount(1, $this->handler()->userSessions($name)->list());
        }
    }

    public function testFormErrorsSurviveUnlessTheLaterRequestChangedTheAuthentication(): void
    {
        $kinds = RequestKinds::all();
        foreach ([['invalid form', 'locale', true], ['locale', 'invalid form', true], ['invalid form', 'logout', false]] as [$first, $last, $survives]) {
            $id = $this->logIn();
            $this->overlap($id, $kinds[$first], $kinds[$last]);
            self::assertCount($survives ? 3 : 0, Arr::only($this->readSession($id), ['errors', '_old_input', 'locale']), "$first, $last");
        }
    }

    /** @return iterable<string, array{\Closure, \Closure}> how a reset begins, and how it is verified */
    public static function provideResets(): iterable
    {
        $verify = static fn (Store $session) => $session->put('reset.verified', true);
        $clears = [
            'forget' => static fn (Store $session) => $session->forget('reset.verified'),
            'conditional forget' => static fn (Store $session) => $session->has('reset.verified') && $session->forget('reset.verified'),
            'pull' => static fn (Store $session) => $session->pull('reset.verified'),
            'remove' => static fn (Store $session) => $session->remove('reset.verified'),
            'false' => static fn (Store $session) => $session->put('reset.verified', false),
            'new parent' => static fn (Store $session) => $session->put('reset', []),
            'no parent' => static fn (Store $session) => $session->forget('reset'),
            'search' => static fn (Store $session) => isset($session->all()['reset']['verified']) && $session->forget('reset'),
        ];
        foreach ($clears as $name => $clear) {
            yield $name => [$clear, $verify];
        }
        yield 'aging' => [static fn () => null, static fn (Store $session) => $session->flash('reset.verified', true)];
    }

    /** @dataProvider provideResets */
    #[DataProvider('provideResets')]
    public function testVerificationNeverEndsBesideAnotherUsersReset(\Closure $clear, \Closure $verify): void
    {
        $reset = static fn (string $user) => static function (Store $session) use ($clear, $user): void {
            $clear($session);
            $session->put('reset.user', $user);
        };
        $bystanders = [
            'none' => static fn () => null,
            'page view' => fn (string $id) => $this->request($id, static fn (Store $session) => $session->setPreviousUrl('/a')),
            'write' => fn (string $id) => $this->request($id, static fn (Store $session) => $session->put('theme', 'dark')),
            'more paths than are recorded' => fn (string $id) => $this->request($id, static fn (Store $session) => $session->put(range(0, 70))),
            'store that keeps no record' => function (string $id): void {
                $store = new Store('laravel_session', $this->createUnblockedHost('coatcheck', 0)->make('session')->getHandler(), $id);
                $store->start();
                $store->save();
                $this->request($id, static fn (Store $session) => $session->put('theme', 'dark'));
            },
        ];
        foreach (getenv('COATCHECK_TEST_QUICK') ? array_slice($bystanders, 0, 1) : $bystanders as $name => $bystander) {
            foreach ([[$verify, $reset('victim')], [$reset('victim'), $verify]] as [$first, $last]) {
                $id = $this->request(null, $reset('attacker'));
                $finish = $this->begin($id, $last);
                $this->request($id, $first);
                $bystander($id);
                $finish();
                self::assertNotEquals(['user' => 'victim', 'verified' => true], $this->readSession($id)['reset'], $name);
            }
        }
    }

    public function testFootprintIsHiddenBoundedAndClearedByInvalidate(): void
    {
        $read = fn (string $id) => unserialize($this->client()->openSession($id, prefix: $this->prefix)->data)['_flash']['new'];
        $id = $this->logIn();
        $this->request($id, static fn (Store $session) => $session->put(range(0, 200)));
        self::assertSame(4 + 64 * 8, strlen($read($id)[0]));
        self::assertSame(['old' => [], 'new' => []], $this->readSession($id)['_flash']);
        self::assertSame([], $read($this->request($id, RequestKinds::all()['logout with invalidate'])));
    }

    public function testGuestsSessionIsAsLargeAsOnRedis(): void
    {
        $sizes = [];
        foreach (['redis', 'coatcheck'] as $this->driver) {
            $id = null;
            foreach (['poll', 'page view', 'cart page', 'new CSRF token', 'page view'] as $name) {
                $id = $this->request($id, RequestKinds::all()[$name]);
            }
            $sizes[] = strlen($this->createUnblockedHost($this->driver, 0)->make('session')->getHandler()->read($id));
        }
        self::assertSame(...$sizes);
    }
}
