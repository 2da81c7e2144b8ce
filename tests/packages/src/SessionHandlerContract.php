<?php

declare(strict_types=1);

namespace Coatcheck\Tests\Packages;

use Coatcheck\Client\Client;
use Coatcheck\Client\Exception\BusyException;
use Coatcheck\Client\Exception\ConnectionException;
use Coatcheck\Client\Exception\TimeoutException;
use Coatcheck\Client\Exception\TooLargeException;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Token;
use PHPUnit\Framework\Attributes\TestWith;
use PHPUnit\Framework\TestCase;

/**
 * What the frameworks' session handlers have in common. Two handlers represent two requests.
 */
abstract class SessionHandlerContract extends TestCase
{
    protected string $id;
    protected MemoryLog $log;

    /** The transport of handler(). */
    protected SpyTransport $transport;

    /** @param array<string, mixed> $options see SessionOptions */
    abstract protected function handlerWith(Client $client, array $options = []): \SessionHandlerInterface;

    protected function setUp(): void
    {
        $this->id = bin2hex(random_bytes(20));
        $this->log = new MemoryLog();
        $this->transport = new SpyTransport(self::client());
    }

    public function testALockedRequestTakesTwoRoundTrips(): void
    {
        $handler = $this->handler();
        $data = random_bytes(1 << 20);
        self::assertSame('', $handler->read($this->id));
        self::assertTrue($this->isLocked());
        self::assertTrue($handler->write($this->id, $data));
        self::assertFalse($this->isLocked());
        self::assertTrue($handler->close());
        self::assertSame(['session.open', 'session.commit'], $this->transport->take());
        self::assertTrue($data === $handler->read($this->id));
        self::assertSame([], $this->log->lines);
    }

    public function testUnchangedDataIsNotSentAgainAndARecordThatHasVanishedIsWritten(): void
    {
        $this->store('data', 5);
        $handler = $this->handler(['ttl' => 500]);
        $handler->read($this->id);
        self::assertTrue($this->saveUnchanged($handler, 'data'));
        self::assertTrue($this->transport->lastParams['touch']);
        self::assertEqualsWithDelta(500_000, self::client()->sessions($this->id)[0]['ttl_ms'], 60_000);
        self::assertFalse($this->isLocked());

        $this->store('data', 0.3);
        $handler->read($this->id);
        self::client()->call('session.force_release', ['id' => $this->id]); // lets it expire
        Daemon::eventually('the record is gone', fn () => !self::client()->sessionExists($this->id));
        self::assertTrue($this->saveUnchanged($handler, 'data'));
        self::assertSame('data', $this->stored());
        self::assertFalse($this->isLocked());
    }

    public function testTheNextRequestWaitsAndSeesWhatTheFirstWrote(): void
    {
        $first = $this->handler();
        $first->read($this->id);
        $next = Child::fork(fn () => $this->handlerWith(self::client())->read($this->id));
        Daemon::eventually('it waits', fn () => $this->lock()['waiters'] === 1);
        $first->write($this->id, 'from the first');
        self::assertSame('from the first', $next->end());
    }

    public function testTheLockIsFreeWhenItsProcessDies(): void
    {
        $child = Child::fork(function (callable $tell): void {
            $handler = $this->handlerWith(self::client());
            $tell($handler->read($this->id));
            sleep(60); // until it is killed
        });
        $child->tells();
        self::assertTrue($this->isLocked());
        $child->kill();
        Daemon::eventually('the lock is free', fn () => !$this->isLocked());
    }

    public function testARequestThatDoesNotWriteReleasesAtItsEnd(): void
    {
        $handler = $this->handler();
        $handler->read($this->id);
        self::assertTrue($handler->close());
        self::assertFalse($this->isLocked());
        self::assertTrue($handler->close(), 'again does nothing');
        self::assertSame(['session.open', 'session.release'], $this->transport->take());
    }

    public function testARequestThatReadsAgainDoesNotWaitForItself(): void
    {
        $handler = $this->handler(['lock_failure' => 'fail']);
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
    public function testAWriteIsRefusedAfterADestroyAndAfterAnotherRequest(bool $isDestroyed): void
    {
        $this->store('old');
        $handler = $this->handler();
        $handler->read($this->id);
        self::client()->forceReleaseSession($this->id);
        $isDestroyed ? self::client()->destroySession($this->id) : $this->store('of another');

        self::assertFalse($handler->write($this->id, 'stale'));
        self::assertSame($isDestroyed ? '' : 'of another', $this->stored());
        self::assertSame(!$isDestroyed, self::client()->sessionExists($this->id));
        $reason = $isDestroyed ? 'destroyed' : 'grant';
        self::assertMatchesRegularExpression("/not (saved|written).*$reason/", $this->log->text());
        self::assertStringContainsString(\Coatcheck\Client\SessionHandle::of($this->id), $this->log->text());
        self::assertStringNotContainsString($this->id, $this->log->text());
    }

    public function testALeaseThatRanOutWhileNobodyCameRefusesNothing(): void
    {
        $handler = $this->handler();
        $handler->read($this->id);
        self::client()->forceReleaseSession($this->id);
        self::assertTrue($handler->write($this->id, 'data'));
        self::assertSame([], $this->log->lines);
    }

    public function testASecondWriteOverwritesNobody(): void
    {
        $handler = $this->handler();
        $handler->read($this->id);
        self::assertTrue($handler->write($this->id, 'first'));
        self::assertTrue($handler->write($this->id, 'second'), 'nobody came in between');
        $this->store('of another');
        self::assertFalse($handler->write($this->id, 'third'));
        self::assertSame('of another', $this->stored());
    }

    public function testDestroyDeletesAndReleasesInOneStep(): void
    {
        $this->store('data');
        $handler = $this->handler();
        $handler->read($this->id);
        $this->transport->take();
        self::assertTrue($handler->destroy($this->id));
        $handler->close();
        self::assertSame(['session.destroy'], $this->transport->take());
        self::assertFalse(self::client()->sessionExists($this->id));
        self::assertFalse($this->isLocked());
        self::assertSame('', $handler->read($this->id), 'a later start works');
        self::assertTrue($handler->write($this->id, 'new'));
        self::assertSame('new', $this->stored());
    }

    public function testAContendedSessionCanBeUsedWithoutItsLock(): void
    {
        $this->store('a|i:1;');
        $holder = $this->holder();
        $handler = $this->handler(['lock_wait' => 0]);
        self::assertSame('a|i:1;', $handler->read($this->id));
        self::assertMatchesRegularExpression('/pid\W+' . getmypid() . '/', $this->log->text());
        self::assertTrue($handler->write($this->id, 'a|i:1;late|i:1;'));
        $handler->close();
        self::assertTrue($this->isLocked(), 'the holder still has its lock');
        self::assertTrue($holder->write($this->id, 'a|i:1;holder|i:1;'));
        self::assertSame('a|i:1;holder|i:1;', $this->stored(), 'exactly what the holder wrote');
    }

    public function testAContendedSessionCanBeReadOnly(): void
    {
        $this->store('data');
        $holder = $this->holder();
        $handler = $this->handler(['lock_wait' => 0, 'lock_failure' => 'readonly']);
        foreach (['data', 'more', ''] as $data) {
            self::assertSame('data', $handler->read($this->id));
            $handler->write($this->id, $data);
        }
        self::assertSame('data', $this->stored());
        self::assertTrue($holder->write($this->id, 'of the holder'));
    }

    public function testAContendedSessionCanBeAFailure(): void
    {
        $holder = $this->holder();
        $handler = $this->handler(['lock_wait' => 0.1, 'lock_failure' => 'fail']);
        $busy = Thrown::by(fn () => $handler->read($this->id), BusyException::class);
        self::assertSame(getmypid(), $busy->holder()['pid']);
        self::assertGreaterThanOrEqual(0.1, $busy->waitedSeconds());
        $handler->close();
        self::assertTrue($this->isLocked());
        $holder->close();
    }

    public function testWithoutLockingNobodyWaits(): void
    {
        $this->store('data');
        $holder = $this->holder();
        $handler = $this->handler(['locking' => false]);
        self::assertSame('data', $handler->read($this->id));
        self::assertTrue($handler->write($this->id, 'more'));
        self::assertSame(['session.open', 'session.commit'], $this->transport->take());
        self::assertSame('more', $this->stored());
        $holder->close();
        self::assertSame([], $this->log->lines);
    }

    public function testPrefixesAreSeparate(): void
    {
        $this->store('without');
        $handler = $this->handler(['prefix' => 'shop']);
        self::assertSame('', $handler->read($this->id));
        $handler->write($this->id, 'of the shop');
        self::assertSame('without', $this->stored());
        self::assertSame('of the shop', self::client()->openSession($this->id, prefix: 'shop')->data);
    }

    public function testAFailureIsAnExceptionAndNeverAnEmptySession(): void
    {
        $daemon = Daemon::start(['COATCHECK_LIMITS_MAX_FRAME' => '65536']);
        $handler = $this->handlerWith(Client::connect($daemon->socket, ['transport' => 'stream']));
        $handler->read($this->id);
        Thrown::by(fn () => $handler->write($this->id, str_repeat('x', 100_000)), TooLargeException::class);
        $daemon->kill();
        touch($daemon->socket, time() - 60); // it does not seem to restart
        Thrown::by(fn () => $handler->write($this->id, 'data'), ConnectionException::class);
        $failure = Thrown::by(fn () => $handler->read($this->id), ConnectionException::class);
        self::assertStringContainsString($daemon->socket, $failure->getMessage());
        self::assertTrue($handler->close(), 'a release that fails hides nothing');
    }

    public function testAGrantWhoseAnswerWasLostHoldsNobodyUp(): void
    {
        $daemon = Daemon::start();
        $client = Client::connect($daemon->socket, ['timeout' => 1.0, 'transport' => 'stream']);
        $client->ping();
        $daemon->pause();
        $handler = $this->handlerWith($client);
        Thrown::by(fn () => $handler->read($this->id), TimeoutException::class);
        $daemon->resume();
        $handler->close();
        $next = $this->handlerWith(Client::connect($daemon->socket, ['transport' => 'stream']), ['lock_failure' => 'fail']);
        self::assertSame('', $next->read($this->id));
    }

    public function testAForkedProcessNeitherWritesNorReleases(): void
    {
        $this->store('data');
        $handler = $this->handler();
        $handler->read($this->id);
        $child = Child::fork(fn () => [$handler->write($this->id, 'of the child'), $handler->close()]);
        self::assertSame([false, true], $child->end());
        self::assertTrue($this->isLocked());
        self::assertTrue($handler->write($this->id, 'of the parent'));
        self::assertSame('of the parent', $this->stored());
    }

    /** The daemon's client with the transport of this run. */
    protected static function client(): Client
    {
        return Client::connect(Daemon::sharedSocket());
    }

    /** @param array<string, mixed> $options */
    protected function handler(array $options = []): \SessionHandlerInterface
    {
        return $this->handlerWith(new Client($this->transport), $options);
    }

    /** Returns a handler that has read the session. */
    protected function holder(): \SessionHandlerInterface
    {
        $handler = $this->handlerWith(self::client());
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
        $fence = $client->openSession($this->id, $token = Token::random())->fence;
        $client->commitSession($this->id, $fence, $data, $ttlSeconds, $token);
    }

    protected function stored(): string
    {
        return self::client()->openSession($this->id)->data;
    }

    protected function isLocked(?string $id = null): bool
    {
        return $this->lock($id) !== null;
    }

    /** @return array<string, mixed>|null */
    protected function lock(?string $id = null): ?array
    {
        foreach (self::client()->heldLocks() as $lock) {
            if ($lock['kind'] === 'session' && $lock['name'] === SessionHandle::of($id ?? $this->id)) {
                return $lock;
            }
        }
        return null;
    }
}
