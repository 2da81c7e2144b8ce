<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

use Coatcheck\BusyException;
use Coatcheck\Client\Client;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Token;
use Coatcheck\ConnectionException;
use Coatcheck\TimeoutException;
use Coatcheck\TooLargeException;
use PHPUnit\Framework\Attributes\TestWith;
use PHPUnit\Framework\TestCase;

/**
 * Contract tests for the frameworks' session handlers. Each handler instance represents a request.
 */
abstract class SessionHandlerContract extends TestCase
{
    protected string $id;
    protected MemoryLogger $log;

    /** Records the requests of handlers from createHandler(). */
    protected SpyTransport $transport;

    /** @param array<string, mixed> $options see SessionOptions */
    abstract protected function createHandlerWith(Client $client, array $options = []): \SessionHandlerInterface;

    protected function setUp(): void
    {
        $this->id = bin2hex(random_bytes(20));
        $this->log = new MemoryLogger();
        $this->transport = new SpyTransport(self::client());
    }

    public function testLockedRequestTakesTwoRoundTrips(): void
    {
        $handler = $this->createHandler();
        $data = random_bytes(1 << 20);
        self::assertSame('', $handler->read($this->id));
        self::assertTrue($this->isLocked());
        self::assertTrue($handler->write($this->id, $data));
        self::assertFalse($this->isLocked());
        self::assertTrue($handler->close());
        self::assertSame(['session.open', 'session.commit'], $this->transport->drainRoundTrips());
        self::assertTrue($data === $handler->read($this->id));
        self::assertSame([], $this->log->lines);
    }

    public function testUnchangedDataIsSentOnlyIfSessionExpired(): void
    {
        $this->store('data', 5);
        $handler = $this->createHandler(['ttl' => 500]);
        $handler->read($this->id);
        self::assertTrue($this->saveUnchanged($handler, 'data'));
        self::assertTrue($this->transport->lastParams['touch']);
        self::assertEqualsWithDelta(500_000, self::client()->sessions($this->id)[0]['ttl_ms'], 60_000);
        self::assertFalse($this->isLocked());

        $handler = $this->createHandler(['ttl' => 500]);
        $this->store('data', 0.3);
        $handler->read($this->id);
        self::client()->call('session.force_release', ['id' => $this->id]); // lets it expire
        Daemon::eventually('the session has expired', fn () => !self::client()->sessionExists($this->id));
        self::assertTrue($this->saveUnchanged($handler, 'data'));
        self::assertSame('data', $this->readStoredData());
        self::assertFalse($this->isLocked());
    }

    public function testWaiterReadsHoldersWrite(): void
    {
        $first = $this->createHandler();
        $first->read($this->id);
        $next = ChildProcess::fork(fn () => $this->createHandlerWith(self::client())->read($this->id));
        Daemon::eventually('the request is waiting', fn () => $this->findLock()['waiters'] === 1);
        $first->write($this->id, 'from the first');
        self::assertSame('from the first', $next->wait());
    }

    public function testLockIsReleasedWhenProcessDies(): void
    {
        $child = ChildProcess::fork(function (callable $send): void {
            $handler = $this->createHandlerWith(self::client());
            $send($handler->read($this->id));
            sleep(60); // until it is killed
        });
        $child->receive();
        self::assertTrue($this->isLocked());
        $child->kill();
        Daemon::eventually('the lock is free', fn () => !$this->isLocked());
    }

    public function testCloseWithoutWriteReleasesLock(): void
    {
        $handler = $this->createHandler();
        $handler->read($this->id);
        self::assertTrue($handler->close());
        self::assertFalse($this->isLocked());
        self::assertTrue($handler->close(), 'close() is idempotent');
        self::assertSame(['session.open', 'session.release'], $this->transport->drainRoundTrips());
    }

    public function testRepeatedReadDoesNotDeadlock(): void
    {
        $handler = $this->createHandler(['lock_failure' => 'fail']);
        $handler->read($this->id);
        self::assertSame('', $handler->read($this->id));
        $handler->write($this->id, 'data');
        self::assertFalse($this->isLocked());
        self::assertSame('data', $handler->read($this->id));
        self::assertTrue($this->isLocked());
    }

    /**
     * @testWith [false]
     *           [true]
     */
    #[TestWith([false])]
    #[TestWith([true])]
    public function testRejectsWriteAfterConcurrentDestroyOrWrite(bool $isDestroyed): void
    {
        $this->store('old');
        $handler = $this->createHandler();
        $handler->read($this->id);
        self::client()->forceReleaseSession($this->id);
        if ($isDestroyed) {
            self::client()->destroySession($this->id);
        } else {
            $this->store('concurrent write');
        }

        self::assertFalse($handler->write($this->id, 'stale'));
        self::assertSame($isDestroyed ? '' : 'concurrent write', $this->readStoredData());
        self::assertSame(!$isDestroyed, self::client()->sessionExists($this->id));
        $reason = $isDestroyed ? 'destroyed' : 'grant';
        self::assertMatchesRegularExpression("/Failed to write session.*$reason/", $this->log->text());
        self::assertStringContainsString(SessionHandle::of($this->id), $this->log->text());
        self::assertStringNotContainsString($this->id, $this->log->text());
    }

    public function testWriteSucceedsAfterUncontendedLockLoss(): void
    {
        $handler = $this->createHandler();
        $handler->read($this->id);
        self::client()->forceReleaseSession($this->id);
        self::assertTrue($handler->write($this->id, 'data'));
        self::assertSame([], $this->log->lines);
    }

    public function testRepeatedWriteDoesNotOverwriteConcurrentWrite(): void
    {
        $handler = $this->createHandler();
        $handler->read($this->id);
        self::assertTrue($handler->write($this->id, 'first'));
        self::assertTrue($handler->write($this->id, 'second'), 'there was no concurrent write');
        $this->store('concurrent write');
        self::assertFalse($handler->write($this->id, 'third'));
        self::assertSame('concurrent write', $this->readStoredData());
    }

    public function testDestroyDeletesAndUnlocksAtomically(): void
    {
        $this->store('data');
        $handler = $this->createHandler();
        $handler->read($this->id);
        $this->transport->drainRoundTrips();
        self::assertTrue($handler->destroy($this->id));
        $handler->close();
        self::assertSame(['session.destroy'], $this->transport->drainRoundTrips());
        self::assertFalse(self::client()->sessionExists($this->id));
        self::assertFalse($this->isLocked());
        self::assertSame('', $handler->read($this->id), 'a subsequent start succeeds');
        self::assertTrue($handler->write($this->id, 'new'));
        self::assertSame('new', $this->readStoredData());
    }

    public function testUnlockedPolicyContinuesWithoutLock(): void
    {
        $this->store('a|i:1;');
        $holder = $this->createLockHolder();
        $handler = $this->createHandler(['lock_wait' => 0]);
        self::assertSame('a|i:1;', $handler->read($this->id));
        self::assertMatchesRegularExpression('/pid\W+' . getmypid() . '/', $this->log->text());
        self::assertTrue($handler->write($this->id, 'a|i:1;late|i:1;'));
        $handler->close();
        self::assertTrue($this->isLocked(), 'the holder still has its lock');
        self::assertTrue($holder->write($this->id, 'a|i:1;holder|i:1;'));
        self::assertSame('a|i:1;holder|i:1;', $this->readStoredData(), 'exactly what the holder wrote');
    }

    public function testReadonlyPolicyDiscardsChanges(): void
    {
        $this->store('data');
        $holder = $this->createLockHolder();
        $handler = $this->createHandler(['lock_wait' => 0, 'lock_failure' => 'readonly']);
        foreach (['data', 'more', ''] as $data) {
            self::assertSame('data', $handler->read($this->id));
            $handler->write($this->id, $data);
        }
        self::assertSame('data', $this->readStoredData());
        self::assertTrue($holder->write($this->id, 'from the holder'));
    }

    public function testFailPolicyThrows(): void
    {
        $holder = $this->createLockHolder();
        $handler = $this->createHandler(['lock_wait' => 0.1, 'lock_failure' => 'fail']);
        $busy = Thrown::by(fn () => $handler->read($this->id), BusyException::class);
        self::assertSame(getmypid(), $busy->getDetails()['holder']['pid']);
        self::assertGreaterThanOrEqual(100, $busy->getDetails()['waited_ms']);
        $handler->close();
        self::assertTrue($this->isLocked());
        $holder->close();
    }

    public function testDisabledLockingDoesNotBlock(): void
    {
        $this->store('data');
        $holder = $this->createLockHolder();
        $handler = $this->createHandler(['locking' => false]);
        self::assertSame('data', $handler->read($this->id));
        self::assertTrue($handler->write($this->id, 'more'));
        self::assertSame(['session.open', 'session.commit'], $this->transport->drainRoundTrips());
        self::assertSame('more', $this->readStoredData());
        $holder->close();
        self::assertSame([], $this->log->lines);
    }

    public function testPrefixesAreIsolated(): void
    {
        $this->store('without');
        $handler = $this->createHandler(['prefix' => 'shop']);
        self::assertSame('', $handler->read($this->id));
        $handler->write($this->id, 'from the shop');
        self::assertSame('without', $this->readStoredData());
        self::assertSame('from the shop', self::client()->openSession($this->id, prefix: 'shop')->data);
    }

    public function testErrorThrowsInsteadOfYieldingEmptySession(): void
    {
        $daemon = Daemon::start(['COATCHECK_LIMITS_MAX_FRAME' => '65536']);
        $handler = $this->createHandlerWith(Client::connect($daemon->socket, ['transport' => 'stream']));
        $handler->read($this->id);
        Thrown::by(fn () => $handler->write($this->id, str_repeat('x', 100_000)), TooLargeException::class);
        $daemon->kill();
        touch($daemon->socket, time() - 60); // too old for the client to wait for a restart
        Thrown::by(fn () => $handler->write($this->id, 'data'), ConnectionException::class);
        $exception = Thrown::by(fn () => $handler->read($this->id), ConnectionException::class);
        self::assertStringContainsString($daemon->socket, $exception->getMessage());
        self::assertTrue($handler->close(), 'a failed release must not mask the original error');
    }

    public function testTimedOutOpenDoesNotLeakLock(): void
    {
        $daemon = Daemon::start();
        $client = Client::connect($daemon->socket, ['timeout' => 1.0, 'transport' => 'stream']);
        $client->ping();
        $daemon->pause();
        $handler = $this->createHandlerWith($client);
        Thrown::by(fn () => $handler->read($this->id), TimeoutException::class);
        $daemon->resume();
        $handler->close();
        $next = $this->createHandlerWith(Client::connect($daemon->socket, ['transport' => 'stream']), ['lock_failure' => 'fail']);
        self::assertSame('', $next->read($this->id));
    }

    public function testForkedChildNeitherWritesNorUnlocks(): void
    {
        $this->store('data');
        $handler = $this->createHandler();
        $handler->read($this->id);
        $child = ChildProcess::fork(fn () => [$handler->write($this->id, 'from the child'), $handler->close()]);
        self::assertSame([false, true], $child->wait());
        self::assertTrue($this->isLocked());
        self::assertTrue($handler->write($this->id, 'from the parent'));
        self::assertSame('from the parent', $this->readStoredData());
    }

    /** Connects to the shared daemon, through the extension if it is loaded. */
    protected static function client(): Client
    {
        return Client::connect(Daemon::sharedSocket());
    }

    /** @param array<string, mixed> $options */
    protected function createHandler(array $options = []): \SessionHandlerInterface
    {
        return $this->createHandlerWith(new Client($this->transport), $options);
    }

    /** Returns a handler that has read the session. */
    protected function createLockHolder(): \SessionHandlerInterface
    {
        $handler = $this->createHandlerWith(self::client());
        $handler->read($this->id);
        return $handler;
    }

    protected function saveUnchanged(\SessionHandlerInterface $handler, string $data): bool
    {
        return $handler instanceof \SessionUpdateTimestampHandlerInterface
            ? $handler->updateTimestamp($this->id, $data)
            : $handler->write($this->id, $data);
    }

    protected function store(string $data, float $ttlSeconds = 1000.0): void
    {
        $client = self::client();
        $fencingToken = $client->openSession($this->id, $token = Token::random())->fencingToken;
        $client->commitSession($this->id, $fencingToken, $data, $ttlSeconds, $token);
    }

    protected function readStoredData(): string
    {
        return self::client()->openSession($this->id)->data;
    }

    protected function isLocked(?string $id = null): bool
    {
        return $this->findLock($id) !== null;
    }

    /** @return array<string, mixed>|null */
    protected function findLock(?string $id = null): ?array
    {
        foreach (self::client()->heldLocks() as $lock) {
            if ($lock['kind'] === 'session' && $lock['name'] === SessionHandle::of($id ?? $this->id)) {
                return $lock;
            }
        }
        return null;
    }
}
