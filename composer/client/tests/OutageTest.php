<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Exception\ConnectionException;
use Coatcheck\Client\Exception\TimeoutException;
use Coatcheck\Tests\Packages\Child;
use Coatcheck\Tests\Packages\Daemon;
use Coatcheck\Tests\Packages\Thrown;
use PHPUnit\Framework\TestCase;

/**
 * The stream transport with a real daemon that is missing, killed, restarted or hanging.
 */
final class OutageTest extends TestCase
{
    public function testAMissingDaemonIsSaidAtOnce(): void
    {
        $began = microtime(true);
        $client = self::client(getenv('COATCHECK_TEST_DIR') . '/missing.sock', connectTimeout: 30.0);
        $failure = Thrown::by(static fn () => $client->get('key'), ConnectionException::class);
        self::assertStringContainsString('there is no such socket', $failure->getMessage());
        self::assertFalse($failure->outcomeIsUnknown());
        self::assertInstanceOf(\Coatcheck\ConnectionException::class, $failure);
        self::assertLessThan(15.0, microtime(true) - $began);
    }

    public function testASocketWithoutADaemonIsSaidAtOnce(): void
    {
        $daemon = Daemon::start();
        $daemon->kill();
        touch($daemon->socket, time() - 5); // stopped 5 s ago
        $this->expectException(ConnectionException::class);
        $this->expectExceptionMessage('no daemon listens on it');
        self::client($daemon->socket)->get('key');
    }

    public function testARestartBetweenTwoRequestsIsNotNoticed(): void
    {
        $daemon = Daemon::start();
        $client = self::client($daemon->socket);
        $client->set('key', 'v');
        $daemon->stop();
        $daemon->startAgain();
        self::assertTrue($client->set('key', 'w'), 'a request that does harm twice is sent: nothing of it was before');
        $daemon->kill();
        $daemon->startAgain();
        self::assertNull($client->get('key'));
    }

    public function testADaemonThatRestartsIsWaitedFor(): void
    {
        $daemon = Daemon::start();
        $daemon->kill();
        $child = Child::fork(static fn () => self::client($daemon->socket)->set('key', 'bridged'));
        usleep(100_000); // so that the first attempt fails
        $daemon->startAgain();
        self::assertTrue($child->end());
        self::assertSame('bridged', self::client($daemon->socket)->get('key'));
    }

    public function testAWaitGoesOnWithTheNextDaemon(): void
    {
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . '/data']);
        $holder = self::client($daemon->socket);
        $holder->acquireLock('held', 'holder', 60);
        $child = Child::fork(static fn () => self::client($daemon->socket)->acquireLock('held', 'waiter', 60, 20));
        $waits = static fn () => (self::client($daemon->socket)->lockInfo('held')['waiters'] ?? 0) === 1;
        Daemon::eventually('it waits', $waits);
        $daemon->stop();
        $daemon->startAgain();
        Daemon::eventually('it waits again', $waits);
        self::assertTrue($holder->releaseLock('held', 'holder'));
        self::assertArrayHasKey('fence', $child->end());
    }

    public function testADaemonThatHangsIsATimeout(): void
    {
        $daemon = Daemon::start();
        $client = self::client($daemon->socket, timeout: 1.0);
        $client->ping();
        $daemon->pause();
        self::assertTrue(Thrown::by(static fn () => $client->incrBy('n'), TimeoutException::class)->outcomeIsUnknown());
        self::assertHangs($client);
        $daemon->resume();
        Daemon::eventually('the daemon has counted', fn () => self::valueOf($client, 'n') === '1');
    }

    /**
     * After one timeout the next requests fail within a moment. On a busy machine, some take
     * longer.
     */
    private static function assertHangs(Client $client): void
    {
        Daemon::eventually('a request fails before half of the time limit', static function () use ($client): bool {
            $began = microtime(true);
            $failure = Thrown::by(static fn () => $client->set('n', 'never sent'), ConnectionException::class);
            self::assertStringContainsString('nothing was sent', $failure->getMessage());
            self::assertFalse($failure->outcomeIsUnknown());
            return microtime(true) - $began < 0.5;
        });
    }

    /** Returns the value, or null while the daemon is not back. */
    private static function valueOf(Client $client, string $key): ?string
    {
        try {
            return $client->get($key);
        } catch (ConnectionException) {
            return null;
        }
    }

    public function testAnAcquireWhoseAnswerWasLostMayBeRepeatedOrReleased(): void
    {
        $daemon = Daemon::start();
        $client = self::client($daemon->socket, timeout: 1.0);
        $daemon->pause();
        Thrown::by(static fn () => $client->acquireLock('nightly', 'token', 60), TimeoutException::class);
        $daemon->resume();
        self::client($daemon->socket)->set('key', 'v');
        Daemon::eventually('the client recovers', static fn () => self::valueOf($client, 'key') === 'v');
        $client->acquireLock('nightly', 'token', 60);
        self::assertTrue($client->releaseLock('nightly', 'token'));
    }

    public function testADaemonKilledInTheMiddleOfAWaitIsAConnectionFailure(): void
    {
        $daemon = Daemon::start();
        self::client($daemon->socket)->acquireLock('held', 'holder', 60);
        $child = Child::fork(static fn () => self::client($daemon->socket, connectTimeout: 0.1)->acquireLock('held', 'waiter', 60, 20));
        $watcher = self::client($daemon->socket);
        Daemon::eventually('it waits', fn () => ($watcher->lockInfo('held')['waiters'] ?? 0) === 1);
        $daemon->kill();
        self::assertStringStartsWith(ConnectionException::class, $child->end());
    }

    private static function client(string $socket, float $timeout = 5.0, float $connectTimeout = 1.0): Client
    {
        return Client::connect(
            $socket,
            ['transport' => 'stream', 'timeout' => $timeout, 'connect_timeout' => $connectTimeout],
        );
    }
}
