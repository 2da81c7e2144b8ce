<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Cache;

use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Token;
use Coatcheck\Symfony\Cache\CoatcheckAdapter;
use Coatcheck\Symfony\Cache\CoatcheckTagAwareAdapter;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\Attributes\PreserveGlobalState;
use PHPUnit\Framework\Attributes\RunInSeparateProcess;
use PHPUnit\Framework\TestCase;
use Symfony\Contracts\Cache\CacheInterface;

final class StampedeProtectionTest extends TestCase
{
    use ClientTestTrait;

    /** @dataProvider provideAdapters */
    #[DataProvider('provideAdapters')]
    public function testSlowCallbackDoesNotBlockOtherKeys(string $class): void
    {
        $namespace = self::uniqueName();
        $slow = $this->computeSlowly($class, $namespace, 'slow');
        foreach (range(1, 60) as $number) { // enough keys to collide in Symfony's LockRegistry
            self::assertSame($number, $this->createPool($class, $namespace)->get("item$number", static fn () => $number));
        }
        self::assertFalse($this->createPool($class, $namespace)->hasItem('slow'), 'the slow callback must still be running');
        $slow->kill();
    }

    /** @dataProvider provideAdapters */
    #[DataProvider('provideAdapters')]
    public function testWaiterReusesComputedValue(string $class): void
    {
        $namespace = self::uniqueName();
        $first = $this->computeSlowly($class, $namespace, 'item', fn () => $this->awaitWaiter($namespace));
        self::assertSame('slow', $this->createPool($class, $namespace)->get('item', static fn () => 'computed again'));
        $first->awaitExit();
    }

    public function testWaiterGivesWayToCallbackThatNeedsItsSession(): void
    {
        $namespace = self::uniqueName();
        $id = Token::random();
        $holder = self::client();
        $holder->openSession($id, $token = Token::random());
        $blocked = $this->computeSlowly(CoatcheckAdapter::class, $namespace, 'menu', static function () use ($id): void {
            self::client()->openSession($id, Token::random(), waitSeconds: 20);
        });

        $value = $this->createPool(CoatcheckAdapter::class, $namespace)->get('menu', static fn () => 'own');
        $holder->releaseSession($id, $token);

        self::assertSame('own', $value);
        self::assertNull($blocked->wait(), 'the callback must get the session before its wait times out');
    }

    /**
     * @runInSeparateProcess
     * @preserveGlobalState disabled
     */
    #[RunInSeparateProcess]
    #[PreserveGlobalState(false)]
    public function testWaiterWithOpenSessionDoesNotWaitForWholeQueue(): void
    {
        $namespace = self::uniqueName();
        $bucket = "cache:$namespace@computing";
        $pool = $this->createPool(CoatcheckAdapter::class, $namespace);
        $name = $pool->get('menu', static fn () => self::client()->lockList(bucket: $bucket)[0]['name']);
        $pool->delete('menu');
        // One long lease stands in for a queue of blocked callbacks, and ends before the usual timeout.
        self::client()->acquireLock($name, $token = Token::random(), 25.0, bucket: $bucket);
        session_start(['save_handler' => 'files', 'save_path' => sys_get_temp_dir(), 'use_cookies' => 0, 'cache_limiter' => '']);

        $value = $pool->get('menu', static fn () => 'own');
        session_destroy();

        self::assertSame('own', $value);
        self::assertTrue(self::client()->releaseLock($name, $token, $bucket), 'the waiter must not outlast the queue');
    }

    /** @dataProvider provideAdapters */
    #[DataProvider('provideAdapters')]
    public function testForcedComputationDoesNotReuseConcurrentOne(string $class): void
    {
        $namespace = self::uniqueName();
        $pool = $this->createPool($class, $namespace);
        $first = $this->computeSlowly($class, $namespace, 'item', fn () => $this->awaitWaiter($namespace));

        self::assertSame('forced', $pool->get('item', static fn () => 'forced', INF));
        self::assertNull($first->wait());
        self::assertSame('forced', $pool->getItem('item')->get());
    }

    public function testSlowComputationDoesNotOverwriteLaterForcedOne(): void
    {
        $namespace = self::uniqueName();
        $pool = $this->createPool(CoatcheckAdapter::class, $namespace);
        $first = $this->computeSlowly(CoatcheckAdapter::class, $namespace, 'item', static function () use ($pool): void {
            Daemon::eventually('the forced value is saved', static fn () => $pool->hasItem('item'));
        });

        self::assertSame('forced', $pool->get('item', static fn () => 'forced', INF));
        self::assertNull($first->wait());
        self::assertSame('forced', $pool->getItem('item')->get());
    }

    public function testSlowComputationIsSavedAfterItsLockExpires(): void
    {
        $namespace = self::uniqueName();
        $pool = $this->createPool(CoatcheckAdapter::class, $namespace);
        $pool->get('item', static fn () => 'earlier', INF);

        $pool->get('item', function () use ($namespace): string {
            Daemon::eventually('the lock expires', fn () => $this->findLock($namespace) === null);
            return 'slow';
        }, INF);

        self::assertSame('slow', $pool->getItem('item')->get());
    }

    public function testNextProcessComputesItemAfterCrash(): void
    {
        $namespace = self::uniqueName();
        $this->computeSlowly(CoatcheckAdapter::class, $namespace, 'item')->kill();
        $pool = $this->createPool(CoatcheckAdapter::class, $namespace);
        self::assertSame('next', $pool->get('item', static fn () => 'next'));
        self::assertSame('outer inner', $pool->get('outer', static fn () => 'outer ' . $pool->get('inner', static fn () => 'inner')));
    }

    /** @return array<string, array{class-string}> */
    public static function provideAdapters(): array
    {
        return ['plain' => [CoatcheckAdapter::class], 'with tags' => [CoatcheckTagAwareAdapter::class]];
    }

    private function computeSlowly(string $class, string $namespace, string $key, ?\Closure $work = null): ChildProcess
    {
        $child = ChildProcess::fork(function (\Closure $send) use ($class, $namespace, $key, $work): void {
            $this->createPool($class, $namespace)->get($key, static function () use ($send, $work): string {
                $send('computing');
                $work === null ? sleep(60) : $work();
                return 'slow';
            });
        });
        self::assertSame('computing', $child->receive());
        return $child;
    }

    /** Also returns if the lock expires first, as it may on a busy machine. */
    private function awaitWaiter(string $namespace): void
    {
        Daemon::eventually('a waiter is queued', fn () => ($this->findLock($namespace)['waiters'] ?? 1) === 1);
    }

    /** @return array<string, mixed>|null the only lock of the pool */
    private function findLock(string $namespace): ?array
    {
        $bucket = "cache:$namespace@computing";
        $name = self::client()->lockList(bucket: $bucket)[0]['name'] ?? null;
        return $name === null ? null : self::client()->lockInfo($name, bucket: $bucket);
    }

    private function createPool(string $class, string $namespace): CacheInterface
    {
        return new $class(self::client(), $namespace);
    }
}
