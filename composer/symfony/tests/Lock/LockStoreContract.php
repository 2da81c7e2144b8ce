<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Lock;

use Coatcheck\Client\Client;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\SpyTransport;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Symfony\Lock\AbstractCoatcheckStore;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use Coatcheck\TimeoutException;
use PHPUnit\Framework\TestCase;
use Symfony\Component\Lock\Exception\LockAcquiringException;
use Symfony\Component\Lock\Exception\LockConflictedException;
use Symfony\Component\Lock\Exception\LockReleasingException;
use Symfony\Component\Lock\Exception\LockStorageException;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\CombinedStore;
use Symfony\Component\Lock\Strategy\UnanimousStrategy;

/**
 * Contract tests that both lock stores must pass.
 */
abstract class LockStoreContract extends TestCase
{
    use ClientTestTrait;

    protected string $name;

    abstract protected function createStore(?Client $client = null, ?float $maxWait = null): AbstractCoatcheckStore;

    protected function setUp(): void
    {
        $this->name = self::uniqueName();
    }

    protected function tearDown(): void
    {
        self::client()->forceReleaseLock($this->name);
    }

    public function testLockIsExclusive(): void
    {
        $store = $this->createStore();
        [$one, $other] = $this->createKeys(2);
        self::assertFalse($store->exists($one));
        $store->save($one);
        $store->save($one);
        self::assertConflict(static fn () => $store->save($other));
        $store->delete($other);
        self::assertSame([true, false], [$store->exists($one), $store->exists($other)]);
        $different = new Key(self::uniqueName());
        $store->save($different);
        $store->delete($different);

        $store->delete($one);
        $store->save($other);
        $store->delete($one);
        self::assertSame([false, true], [$store->exists($one), $store->exists($other)]);
    }

    public function testPutOffExpirationRequiresOwnership(): void
    {
        $store = $this->createStore();
        [$one, $other] = $this->createKeys(2);
        self::assertConflict(static fn () => $store->putOffExpiration($other, 10));
        $store->save($one);
        self::assertConflict(static fn () => $store->putOffExpiration($other, 10));
        $store->putOffExpiration($one, 10);
        self::client()->forceReleaseLock($this->name);
        self::assertConflict(static fn () => $store->putOffExpiration($one, 10));
        self::assertFalse($store->exists($one));
    }

    public function testReadersShareLockAndExcludeWriter(): void
    {
        $store = $this->createStore();
        [$reader, $second, $writer] = $this->createKeys(3);
        $store->saveRead($reader);
        $store->saveRead($second);
        self::assertTrue($store->exists($reader) && $store->exists($second));
        self::assertConflict(static fn () => $store->save($writer));
        $store->delete($reader);
        self::assertConflict(static fn () => $store->save($writer));
        $store->delete($second);
        $store->save($writer);
        self::assertConflict(static fn () => $store->saveRead($reader));
    }

    public function testPromotionAndDemotion(): void
    {
        $store = $this->createStore();
        [$key, $other] = $this->createKeys(2);
        $store->saveRead($key);
        $store->save($key);
        self::assertConflict(static fn () => $store->saveRead($other));
        $store->saveRead($key);
        $store->saveRead($other);
        self::assertConflict(static fn () => $store->save($key));
        self::assertTrue($store->exists($key) && $store->exists($other), 'a failed promotion must retain the read lock');
    }

    public function testBlockingAcquireUsesOneRequest(): void
    {
        foreach (['waitAndSave', 'waitAndSaveRead'] as $wait) {
            $holder = $this->holdLockInChild(function (): void {
                Daemon::eventually('the waiter is queued', fn () => self::client()->lockInfo($this->name)['waiters'] === 1);
            });
            $transport = new SpyTransport(self::client());
            $store = $this->createStore(new Client($transport));
            $key = new Key($this->name);
            $store->$wait($key);
            self::assertSame(['lock.acquire'], $transport->drainRoundTrips());
            self::assertTrue($store->exists($key));
            $holder->awaitExit();
            $store->delete($key);
        }
    }

    public function testBlockingAcquireTimesOut(): void
    {
        $store = $this->createStore(maxWait: 0.2);
        [$one, $other] = $this->createKeys(2);
        $store->save($one);
        $start = microtime(true);
        self::assertConflict(static fn () => $store->waitAndSave($other));
        self::assertGreaterThanOrEqual(0.19, microtime(true) - $start);
        self::assertConflict(static fn () => $store->waitAndSaveRead($other));
        self::assertFalse($other->hasState($store::class), 'the unused token must be discarded');
    }

    public function testForkedChildDoesNotInheritLocks(): void
    {
        TestEnvironment::requirePhpExtensions('pcntl');
        $store = $this->createStore();
        $lock = (new LockFactory($store))->createLock(self::uniqueName(), null);
        self::assertTrue($lock->acquire());
        $key = new Key($this->name);
        $store->save($key);
        $child = ChildProcess::fork(static function () use (&$lock, $store, $key): array {
            $seen = [$lock->isAcquired(), $store->exists($key)];
            $store->delete($key);
            unset($lock); // the destructor must not release the parent's lock
            gc_collect_cycles();
            self::assertConflict(static fn () => $store->save($key));
            return $seen;
        });
        self::assertSame([false, false], $child->wait());
        self::assertTrue($lock->isAcquired());
        self::assertTrue($store->exists($key));
    }

    public function testAcquireAndReleaseUseOneRoundTripEach(): void
    {
        $transport = new SpyTransport(self::client());
        $factory = new LockFactory($this->createStore(new Client($transport)));
        $lock = $factory->createLock($this->name, null);
        $other = $factory->createLock($this->name, 10);
        self::assertTrue($lock->acquire());
        self::assertSame(['lock.acquire'], $transport->drainRoundTrips());
        self::assertFalse($other->acquire());
        $transport->drainRoundTrips();
        $lock->release();
        self::assertSame(['lock.release'], $transport->drainRoundTrips());
        self::assertTrue($other->acquireRead());
        self::assertTrue($lock->acquireRead(true));
        $other->refresh();
    }

    public function testCombinedStoreReleasesEveryLock(): void
    {
        $second = Daemon::start();
        $stores = [$this->createStore(), $this->createStore(self::connectTo($second))];
        $lock = (new LockFactory(new CombinedStore($stores, new UnanimousStrategy())))->createLock($this->name);

        self::assertTrue($lock->acquire());
        $lock->release();

        self::assertNull(self::client()->lockInfo($this->name));
        self::assertNull(self::connectTo($second)->lockInfo($this->name));
    }

    public function testConnectionErrorsAreTranslated(): void
    {
        $daemon = Daemon::start();
        $store = $this->createStore(self::connectTo($daemon));
        $key = new Key($this->name);
        $store->save($key);
        $daemon->kill();
        touch($daemon->socket, time() - 60); // an old socket file skips the reconnect window
        $calls = [
            'save' => LockAcquiringException::class, 'waitAndSave' => LockAcquiringException::class,
            'exists' => LockStorageException::class, 'putOffExpiration' => LockStorageException::class,
            'delete' => LockReleasingException::class,
        ];
        foreach ($calls as $method => $class) {
            $arguments = $method === 'putOffExpiration' ? [$key, 9.0] : [$key];
            $e = Thrown::by(static fn () => $store->$method(...$arguments), $class);
            self::assertStringContainsString($daemon->socket, $e->getMessage());
        }
    }

    /** Simulates a timeout after the daemon has granted the lock. */
    public function testLostResponseRollsBackOnlyNewAcquisition(): void
    {
        $client = self::client();
        $store = $this->createStore(new Client(new SpyTransport($client, static function (string $method): void {
            if ($method === 'lock.acquire') {
                throw ExceptionFactory::create(TimeoutException::class, 'response lost', [], true);
            }
        })));
        Thrown::by(fn () => $store->save(new Key($this->name)), LockAcquiringException::class);
        self::assertNull(self::client()->lockInfo($this->name));
        $key = new Key($this->name);
        $this->createStore($client)->save($key);
        Thrown::by(static fn () => $store->save($key), LockAcquiringException::class);
        self::assertTrue($this->createStore($client)->exists($key));
    }

    public function testExceptionOfSignalHandlerRollsBackAcquisition(): void
    {
        // PHP runs the handler of a signal that arrived during the request as soon as it returns.
        $store = $this->createStore(new Client(new SpyTransport(self::client(), static function (string $method): void {
            if ($method === 'lock.acquire') {
                throw new \DomainException();
            }
        })));
        Thrown::by(fn () => $store->save(new Key($this->name)), \DomainException::class);
        self::assertNull(self::client()->lockInfo($this->name));
    }

    /** Forks a child that holds the lock while it runs $work, then reports the result. */
    protected function holdLockInChild(callable $work): ChildProcess
    {
        $child = ChildProcess::fork(function (callable $send) use ($work): mixed {
            $store = $this->createStore();
            $key = new Key($this->name);
            $store->save($key);
            $send('held');
            $result = $work();
            $store->delete($key);
            return $result;
        });
        self::assertSame('held', $child->receive());
        return $child;
    }

    /** @return list<Key> keys of the same resource */
    private function createKeys(int $count): array
    {
        return array_map(fn () => new Key($this->name), range(1, $count));
    }

    protected static function assertConflict(callable $callback): void
    {
        self::assertNotSame('', Thrown::by($callback, LockConflictedException::class)->getMessage());
    }
}
