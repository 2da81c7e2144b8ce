<?php

/**
 * The scenarios of the differential test. Each is a list of overlapping requests from one visitor,
 * and each request must return the same with coatcheck as with Symfony's Redis drivers.
 *
 * A scenario whose name starts with "merged" runs on a route with `_session_locking: merge`.
 */

declare(strict_types=1);

namespace App;

use Symfony\Component\Cache\CacheItem;
use Symfony\Component\Lock\Key;

/** Runs $steps in two requests, which take turns. Both draw the same random numbers. */
$alternate = static fn (int $steps, \Closure $step): array => array_map(
    static fn (int $turn) => static function (Actor $a) use ($steps, $step, $turn): array {
        $results = [];
        $a->signal('0');
        for ($i = $turn; $i < $steps; $i += 2) {
            $a->await("$i");
            mt_srand($i);
            $results[] = $step($a, $i);
            $a->signal((string) ($i + 1));
        }
        return $results;
    },
    [0, 1],
);

$describe = static fn (CacheItem $item): array => [$item->getKey(), $item->isHit(), serialize($item->get())];

/** Applies a random operation, and then reads all items often enough to cache them on this node. */
$mutatePool = static function ($pool, int $i, bool $hasTags) use ($describe): array {
    $keys = ['a', 'b', '1', 'a.b'];
    $key = $keys[mt_rand(0, 3)];
    $tag = ['red', '7'][mt_rand(0, 1)];
    $value = [$i, "$i", null, false, '', 1.5, ['value' => $i], (object) ['i' => $i]][mt_rand(0, 7)];
    $fill = static fn (CacheItem $item) => $hasTags ? $item->set($value)->tag($tag) : $item->set($value);
    $result = match (mt_rand(0, 11)) {
        0, 1, 2 => $pool->save($fill($pool->getItem($key))),
        3, 4 => serialize($pool->get($key, static fn (CacheItem $item) => $fill($item)->get())),
        5 => serialize($pool->get($key, static fn (CacheItem $item) => $fill($item)->get(), INF)),
        6 => $pool->saveDeferred($fill($pool->getItem($key))->expiresAfter(600)) && $pool->commit(),
        7 => $pool->deleteItems([$key, 'missing']),
        8 => $pool->save($pool->getItem($key)->set($value)->expiresAfter(-1)) && $hasTags && $pool->invalidateTags(['red', '7']),
        9, 10 => $hasTags ? $pool->invalidateTags([$tag]) : $pool->clear('a'),
        11 => $pool->clear(),
    };
    $batch = array_map($describe, iterator_to_array($pool->getItems($keys)));
    ksort($batch, SORT_STRING);
    return [$result, $batch, array_map($pool->hasItem(...), $keys), array_map($describe, array_map($pool->getItem(...), $keys))];
};

return [
    'random cache operations' => $alternate(80, static fn (Actor $a, int $i) => $mutatePool($a->plain, $i, false)),
    'random tagged operations' => $alternate(80, static fn (Actor $a, int $i) => $mutatePool($a->tagged, $i, true)),

    'random lock operations' => $alternate(120, static function (Actor $a): mixed {
        static $locks = [];
        $lock = $locks[mt_rand(0, 1)] ??= $a->locks->createLock('random', 600, false);
        $method = ['acquire', 'acquireRead', 'release', 'release', 'refresh'][mt_rand(0, 4)];
        return [$method, Actor::observe($lock->$method(...)), $lock->isAcquired()];
    }),

    'random semaphore operations' => $alternate(80, static function (Actor $a): mixed {
        static $semaphores = [];
        $weight = mt_rand(1, 3);
        $semaphore = $semaphores[$weight] ??= $a->semaphores->createSemaphore('random', 4, $weight, 600, false);
        $method = ['acquire', 'acquire', 'release', 'refresh'][mt_rand(0, 3)];
        return [$method, Actor::observe($semaphore->$method(...)), $semaphore->isAcquired()];
    }),

    'unusual cache arguments' => [
        static fn (Actor $a) => array_map(static fn ($pool) => array_map(Actor::observe(...), [
            static fn () => iterator_to_array($pool->getItems([])),
            static fn () => $pool->deleteItems([]),
            static fn () => count(iterator_to_array($pool->getItems(['x', 'x']))),
            static fn () => $pool->getItem(12)->isHit(),
            static fn () => $pool->deleteItem(12),
            static fn () => $pool->hasItem(null),
            static fn () => $pool->get('x', static fn () => 1, -1),
            static fn () => $pool->get('x', static fn () => throw new \DomainException()),
            static fn () => $pool->get('x', static fn () => 'after an exception'),
            static fn () => $pool->save($pool->getItem('closure')->set(static fn () => 1)),
            static fn () => $pool->save($pool->getItem('far')->expiresAfter(10 ** 13)),
            static fn () => $pool->save($pool->getItem('date')->expiresAt(new \DateTimeImmutable('9999-12-31'))),
            static fn () => $pool->save($pool->getItem('interval')->expiresAfter(new \DateInterval('P1D'))),
            static fn () => array_map($pool->hasItem(...), ['closure', 'far', 'date', 'interval']),
        ]), [$a->plain, $a->tagged]),
    ],

    'unusual lock arguments' => [
        static fn (Actor $a) => array_map(Actor::observe(...), [
            static fn () => $a->locks->createLock('')->acquire(),
            static fn () => $a->locks->createLock(str_repeat('x', 70_000))->acquire(),
            static fn () => $a->locks->createLock("\0\xff", null)->acquire(),
            static fn () => $a->locks->createLock('zero', 0)->acquire(),
            static fn () => $a->locks->createLock('negative', -1)->acquire(),
            static fn () => $a->locks->createLock('decade', 3e8)->acquire(),
            static fn () => $a->semaphores->createSemaphore('', 1)->acquire(),
            static fn () => $a->semaphores->createSemaphore('negative', 1, 1, -1)->acquire(),
            static fn () => $a->semaphores->createSemaphore('decade', 1, 1, 3e8)->acquire(),
        ]),
    ],

    'sub-namespaces and versioning' => [
        static fn (Actor $a) => !method_exists($a->plain, 'withSubNamespace') ? [] : array_map(static function ($pool): array {
            $sub = $pool->withSubNamespace('sub');
            $results = [$pool->get('k', static fn () => 'root'), $sub->get('k', static fn () => 'sub')];
            array_push($results, $sub->clear(), $sub->hasItem('k'), $pool->hasItem('k'));
            $pool->enableVersioning();
            return [...$results, $pool->get('k', static fn () => 'versioned'), $pool->clear(), $pool->hasItem('k')];
        }, [$a->plain, $a->tagged]),
    ],

    'slow callback runs once' => array_fill(0, 4, static fn (Actor $a) => [
        $a->plain->get('slow', static function () use ($a): string {
            $a->signal('computation ' . getmypid());
            usleep(1_500_000);
            return 'result';
        }),
        $a->count('computation *'),
    ]),

    // As with file sessions, the first two requests wait for each other. Here lock_wait ends that.
    'callback needs the session of a waiter' => [
        static function (Actor $a): array {
            $a->session->start();
            $a->yield('session held', until: 'computing');
            $menu = $a->plain->get('menu', static fn () => 'menu');
            $a->signal('holder served');
            return [$menu];
        },
        static function (Actor $a): array {
            $a->await('session held');
            return [$a->plain->get('menu', static function () use ($a): string {
                $a->signal('computing');
                return $a->session->has('user') ? 'menu' : 'anonymous';
            })];
        },
        static function (Actor $a): array {
            $a->await('computing');
            $menu = $a->plain->get('menu', static fn () => 'menu');
            $a->signal('bystander served');
            return [$menu];
        },
        static fn (Actor $a) => [$a->await('holder served'), $a->await('bystander served')],
    ],

    'callback fails while another request waits' => [
        static fn (Actor $a) => Actor::observe(static fn () => $a->tagged->get('failing', static function () use ($a): never {
            $a->yield('computing', until: 'calling');
            throw new \DomainException();
        })),
        static function (Actor $a): string {
            $a->await('computing');
            $a->signal('calling');
            return $a->tagged->get('failing', static fn () => 'second');
        },
    ],

    'tag is invalidated during a computation' => [
        static fn (Actor $a) => [
            $a->tagged->get('racing', static function (CacheItem $item) use ($a): string {
                $item->tag('race');
                $a->yield('computing', until: 'invalidated');
                return 'first';
            }),
            $a->tagged->hasItem('racing'),
            $a->yield('saved', until: 'invalidated again'),
            $a->tagged->hasItem('racing'),
        ],
        static fn (Actor $a) => [
            $a->await('computing'),
            $a->tagged->invalidateTags(['race']),
            $a->yield('invalidated', until: 'saved'),
            $a->tagged->invalidateTags(['race']),
            $a->signal('invalidated again'),
        ],
    ],

    'blocking acquisition and promotion' => [
        static function (Actor $a): array {
            $lock = $a->locks->createLock('promoted');
            return [$lock->acquireRead(), $a->yield('reading', until: 'calling'), $lock->acquire(true), $lock->release()];
        },
        static function (Actor $a): array {
            $lock = $a->locks->createLock('promoted');
            return [$a->await('reading'), $lock->acquire(), $a->signal('calling'), $lock->acquire(true)];
        },
    ],

    'copy of a key outlives a release' => [
        static function (Actor $a): array {
            $lock = $a->locks->createLockFromKey($key = new Key('copied'));
            $lock->acquire();
            $copy = $a->locks->createLockFromKey(unserialize(serialize($key)), autoRelease: false);
            return [$lock->release(), $copy->isAcquired(), $copy->acquire(), $lock->isAcquired(), $lock->release(), $copy->isAcquired()];
        },
    ],

    'one of two heavy semaphores wins' => array_map(static fn (int $me) => static function (Actor $a) use ($me): int {
        $other = 1 - $me;
        $winners = 0;
        foreach (range(1, 5) as $round) {
            $semaphore = $a->semaphores->createSemaphore("heavy$round", 8, 6, 600, false);
            $a->yield("ready $round $me", until: "ready $round $other");
            $semaphore->acquire();
            $a->yield("tried $round $me", until: "tried $round $other");
            $winners += (int) !$a->semaphores->createSemaphore("heavy$round", 8, 8)->acquire();
            $a->yield("checked $round $me", until: "checked $round $other");
        }
        return $winners;
    }, [0, 1]),

    'merged requests do not wait for each other' => [
        static fn (Actor $a) => [$a->session->get('user'), $a->yield('first reads', until: 'second reads')],
        static fn (Actor $a) => [$a->await('first reads'), $a->session->get('user'), $a->signal('second reads')],
    ],

    'session is visible after an early save' => [
        static fn (Actor $a) => [$a->session->set('step', 1), $a->session->save(), $a->yield('saved', until: 'changed'), $a->session->get('step')],
        static fn (Actor $a) => [$a->await('saved'), $a->session->get('step'), $a->session->set('step', 2), $a->session->save(), $a->signal('changed')],
    ],
];
