<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Latency;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\ConnectionException;
use Coatcheck\TimeoutException;
use PHPUnit\Framework\TestCase;

/**
 * The stream transport with a real daemon that is missing, killed, restarted or hanging.
 */
final class OutageTest extends TestCase
{
    public function testMissingSocketFailsImmediately(): void
    {
        $startedAt = microtime(true);
        $client = self::createClient(getenv('COATCHECK_TEST_DIR') . '/missing.sock', connectTimeout: 30.0);
        $exception = Thrown::by(static fn () => $client->get('key'), ConnectionException::class);
        self::assertStringContainsString('no such socket', $exception->getMessage());
        self::assertFalse($exception->isOutcomeUnknown());
        self::assertSame(ConnectionException::class, $exception::class);
        self::assertLessThan(15.0, microtime(true) - $startedAt);
    }

    public function testStaleSocketFailsImmediately(): void
    {
        $daemon = Daemon::start();
        $daemon->kill();
        touch($daemon->socket, time() - 5); // stopped 5 s ago
        $this->expectException(ConnectionException::class);
        $this->expectExceptionMessage('no daemon listens on this socket');
        self::createClient($daemon->socket)->get('key');
    }

    public function testReconnectsAfterRestart(): void
    {
        $daemon = Daemon::start();
        $client = self::createClient($daemon->socket);
        $client->set('key', 'v');
        $daemon->stop();
        $daemon->restart();
        self::assertTrue($client->set('key', 'w'), 'an unsent request is retried even if it is not idempotent');
        $daemon->kill();
        $daemon->restart();
        self::assertNull($client->get('key'));
    }

    public function testWaitsForRestartingDaemon(): void
    {
        $daemon = Daemon::start();
        $daemon->kill();
        $child = ChildProcess::fork(static fn () => self::createClient($daemon->socket)->set('key', 'value'));
        // A refused connection does not block, so the child first sleeps after a failed attempt.
        Daemon::eventually('the client backs off', $child->isSleeping(...));
        $daemon->restart();
        self::assertTrue($child->wait());
        self::assertSame('value', self::createClient($daemon->socket)->get('key'));
    }

    public function testLockWaitSurvivesRestart(): void
    {
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . '/data']);
        $holder = self::createClient($daemon->socket);
        $holder->acquireLock('held', 'holder', 60);
        $child = ChildProcess::fork(static fn () => self::createClient($daemon->socket)->acquireLock('held', 'waiter', 60, 20));
        $isWaiting = static fn () => (self::createClient($daemon->socket)->lockInfo('held')['waiters'] ?? 0) === 1;
        Daemon::eventually('the request is waiting', $isWaiting);
        $daemon->stop();
        $daemon->restart();
        Daemon::eventually('the request is waiting again', $isWaiting);
        self::assertTrue($holder->releaseLock('held', 'holder'));
        self::assertArrayHasKey('fencing_token', $child->wait());
    }

    public function testUnresponsiveDaemonTimesOut(): void
    {
        $daemon = Daemon::start();
        $client = self::createClient($daemon->socket, timeout: 1.0);
        $client->ping();
        $daemon->pause();
        self::assertTrue(Thrown::by(static fn () => $client->incr('n'), TimeoutException::class)->isOutcomeUnknown());
        self::assertFailsFast($client);
        $daemon->resume();
        Daemon::eventually('the increment is applied', fn () => self::tryGet($client, 'n') === '1');
    }

    /** Asserts that requests fail within half of the client's 1 s timeout. */
    private static function assertFailsFast(Client $client): void
    {
        $seconds = Latency::measureMedian(static function () use ($client): void {
            $exception = Thrown::by(static fn () => $client->set('n', 'never sent'), ConnectionException::class);
            self::assertStringContainsString('nothing was sent', $exception->getMessage());
            self::assertFalse($exception->isOutcomeUnknown());
        });
        self::assertLessThan(0.5, $seconds);
    }

    /** Returns null while the daemon is unreachable. */
    private static function tryGet(Client $client, string $key): ?string
    {
        try {
            return $client->get($key);
        } catch (ConnectionException) {
            return null;
        }
    }

    public function testTimedOutAcquireCanBeRetriedAndReleased(): void
    {
        $daemon = Daemon::start();
        $client = self::createClient($daemon->socket, timeout: 1.0);
        $daemon->pause();
        Thrown::by(static fn () => $client->acquireLock('nightly', 'token', 60), TimeoutException::class);
        $daemon->resume();
        self::createClient($daemon->socket)->set('key', 'v');
        Daemon::eventually('the client recovers', static fn () => self::tryGet($client, 'key') === 'v');
        $client->acquireLock('nightly', 'token', 60);
        self::assertTrue($client->releaseLock('nightly', 'token'));
    }

    public function testCrashDuringLockWaitThrowsConnectionException(): void
    {
        $daemon = Daemon::start();
        self::createClient($daemon->socket)->acquireLock('held', 'holder', 60);
        $child = ChildProcess::fork(static fn () => self::createClient($daemon->socket, connectTimeout: 0.1)->acquireLock('held', 'waiter', 60, 20));
        $watcher = self::createClient($daemon->socket);
        Daemon::eventually('the request is waiting', fn () => ($watcher->lockInfo('held')['waiters'] ?? 0) === 1);
        $daemon->kill();
        self::assertStringStartsWith(ConnectionException::class, $child->wait());
    }

    private static function createClient(string $socket, float $timeout = 5.0, float $connectTimeout = 1.0): Client
    {
        return Client::connect(
            $socket,
            ['transport' => 'stream', 'timeout' => $timeout, 'connect_timeout' => $connectTimeout],
        );
    }
}
