<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Lock;

use Coatcheck\Client\Client;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Symfony\Lock\DaemonStore;
use Coatcheck\Symfony\Tests\AsksDaemon;
use Coatcheck\Tests\Packages\ChildProcess;
use Coatcheck\Tests\Packages\Daemon;
use Coatcheck\Tests\Packages\SpyTransport;
use Coatcheck\Tests\Packages\Thrown;
use Coatcheck\TimeoutException;
use PHPUnit\Framework\TestCase;
use Symfony\Component\Lock\Exception\LockAcquiringException;
use Symfony\Component\Lock\Exception\LockConflictedException;
use Symfony\Component\Lock\Exception\LockReleasingException;
use Symfony\Component\Lock\Exception\LockStorageException;
use Symfony\Component\Lock\Key;
use Symfony\Component\Lock\LockFactory;

/**
 * Symfony's requirements for a store that blocks and shares locks, and the additional guarantees.
 */
abstract class LockStoreContract extends TestCase
{
    use AsksDaemon;

    protected string $name;

    abstract protected function store(?Client $client = null, ?float $maxWait = null): DaemonStore;

    protected function setUp(): void
    {
        $this->name = self::freshName();
    }

    protected function tearDown(): void
    {
        self::client()->forceReleaseLock($this->name);
    }

    public function testOneKeyOfAResourceHasTheLock(): void
    {
        $store = $this->store();
        [$one, $other] = $this->keys(2);
        self::assertFalse($store->exists($one));
        $store->save($one);
        $store->save($one);
        self::assertConflict(static fn () => $store->save($other));
        $store->delete($other);
        self::assertSame([true, false], [$store->exists($one), $store->exists($other)]);
        $store->save($different = new Key(self::freshName()));
        $store->delete($different);

        $store->delete($one);
        $store->save($other);
        $store->delete($one);
        self::assertSame([false, true], [$store->exists($one), $store->exists($other)]);
    }

    public function testPuttingOffWithoutHoldingConflicts(): void
    {
        $store = $this->store();
        [$one, $other] = $this->keys(2);
        self::assertConflict(static fn () => $store->putOffExpiration($other, 10));
        $store->save($one);
        self::assertConflict(static fn () => $store->putOffExpiration($other, 10));
        $store->putOffExpiration($one, 10);
        self::client()->forceReleaseLock($this->name);
        self::assertConflict(static fn () => $store->putOffExpiration($one, 10));
        self::assertFalse($store->exists($one));
    }

    public function testReadersShareAndKeepTheWriterOut(): void
    {
        $store = $this->store();
        [$reader, $second, $writer] = $this->keys(3);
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

    public function testASoleReaderIsPromotedAndAWriterDemoted(): void
    {
        $store = $this->store();
        [$key, $other] = $this->keys(2);
        $store->saveRead($key);
        $store->save($key);
        self::assertConflict(static fn () => $store->saveRead($other));
        $store->saveRead($key);
        $store->saveRead($other);
        self::assertConflict(static fn () => $store->save($key));
        self::assertTrue($store->exists($key) && $store->exists($other), 'it stays a reader');
    }

    public function testWaitingIsOneRequestThatIsAnsweredWithTheRelease(): void
    {
        foreach (['waitAndSave', 'waitAndSaveRead'] as $wait) {
            $holder = $this->holdInAChild(function (): void {
                Daemon::eventually('it waits', fn () => self::client()->lockInfo($this->name)['waiters'] === 1);
            });
            $transport = new SpyTransport(self::client());
            $store = $this->store(new Client($transport));
            $store->$wait($key = new Key($this->name));
            self::assertSame(['lock.acquire'], $transport->drainRoundTrips());
            self::assertTrue($store->exists($key));
            $holder->awaitExit();
            $store->delete($key);
        }
    }

    public function testAWaitMayHaveALimit(): void
    {
        $store = $this->store(maxWait: 0.2);
        [$one, $other] = $this->keys(2);
        $store->save($one);
        $began = microtime(true);
        self::assertConflict(static fn () => $store->waitAndSave($other));
        self::assertGreaterThanOrEqual(0.19, microtime(true) - $began);
        self::assertConflict(static fn () => $store->waitAndSaveRead($other));
        self::assertFalse($other->hasState($store::class), 'a fork could share its token');
    }

    public function testAForkedProcessHoldsNothingOfItsParent(): void
    {
        $store = $this->store();
        $lock = (new LockFactory($store))->createLock(self::freshName(), null);
        self::assertTrue($lock->acquire());
        $store->save($key = new Key($this->name));
        $child = ChildProcess::fork(static function () use (&$lock, $store, $key): array {
            $seen = [$lock->isAcquired(), $store->exists($key)];
            $store->delete($key);
            unset($lock); // the destructor releases the lock, if it still has it
            gc_collect_cycles();
            self::assertConflict(static fn () => $store->save($key));
            return $seen;
        });
        self::assertSame([false, false], $child->wait());
        self::assertTrue($lock->isAcquired());
        self::assertTrue($store->exists($key));
    }

    public function testSymfonysLockTakesAndReleasesInOneRoundTripEach(): void
    {
        $transport = new SpyTransport(self::client());
        $factory = new LockFactory($this->store(new Client($transport)));
        [$lock, $other] = [$factory->createLock($this->name, null), $factory->createLock($this->name, 10)];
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

    public function testEveryFailureOfTheDaemonIsAnExceptionOfSymfonys(): void
    {
        $daemon = Daemon::start();
        $store = $this->store(self::clientOf($daemon));
        $store->save($key = new Key($this->name));
        $daemon->kill();
        touch($daemon->socket, time() - 60); // it does not seem to restart
        $calls = [
            'save' => LockAcquiringException::class, 'waitAndSave' => LockAcquiringException::class,
            'exists' => LockStorageException::class, 'putOffExpiration' => LockStorageException::class,
            'delete' => LockReleasingException::class,
        ];
        foreach ($calls as $method => $class) {
            $arguments = $method === 'putOffExpiration' ? [$key, 9.0] : [$key];
            $failure = Thrown::by(static fn () => $store->$method(...$arguments), $class);
            self::assertStringContainsString($daemon->socket, $failure->getMessage());
        }
    }

    /** The daemon hangs just after the grant. */
    public function testAGrantWhoseAnswerNeverCameIsReleasedUnlessItWasHeldBefore(): void
    {
        $client = self::client();
        $store = $this->store(new Client(new SpyTransport($client, static function (string $method): void {
            $method !== 'lock.acquire' || throw ExceptionFactory::create(TimeoutException::class, 'the answer was lost', [], true);
        })));
        Thrown::by(fn () => $store->save(new Key($this->name)), LockAcquiringException::class);
        self::assertNull(self::client()->lockInfo($this->name));
        $this->store($client)->save($key = new Key($this->name));
        Thrown::by(static fn () => $store->save($key), LockAcquiringException::class);
        self::assertTrue($this->store($client)->exists($key));
    }

    /** Starts a process that holds the lock while $work runs, releases it, and tells the result. */
    protected function holdInAChild(callable $work): ChildProcess
    {
        $child = ChildProcess::fork(function (callable $send) use ($work): mixed {
            $store = $this->store();
            $store->save($key = new Key($this->name));
            $send('held');
            $result = $work();
            $store->delete($key);
            return $result;
        });
        self::assertSame('held', $child->receive());
        return $child;
    }

    /** @return list<Key> keys of the same resource */
    private function keys(int $count): array
    {
        return array_map(fn () => new Key($this->name), range(1, $count));
    }

    protected static function assertConflict(callable $act): void
    {
        self::assertNotSame('', Thrown::by($act, LockConflictedException::class)->getMessage());
    }
}
