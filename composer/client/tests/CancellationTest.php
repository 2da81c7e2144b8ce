<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\ChildProcess;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\ConnectionException;
use Coatcheck\TimeoutException;
use Coatcheck\TooLargeException;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\TestCase;

/**
 * A failed request must not affect the connection's other locks. The client uses the extension if
 * it is loaded, so the two runs of the suite cover both transports.
 */
final class CancellationTest extends TestCase
{
    private const SESSION = ['id' => 'mine', 'token' => 'token'];

    private Daemon $daemon;
    private Client $observer;

    protected function setUp(): void
    {
        $this->daemon = Daemon::start();
        $this->observer = Client::connect($this->daemon->socket, ['transport' => 'stream', 'timeout' => 60]);
        $this->observer->acquireLock('busy', 'observer', null);
        $this->observer->set('large', random_bytes(1 << 20));
        $this->observer->set('key', 'value');
        ini_set('coatcheck.socket', $this->daemon->socket);
        ini_set('coatcheck.timeout_ms', '1000');
    }

    protected function tearDown(): void
    {
        ini_set('coatcheck.socket', Daemon::sharedSocket());
        ini_restore('coatcheck.timeout_ms');
        unset($this->daemon, $this->observer);
    }

    /** @dataProvider timedOutRequests */
    #[DataProvider('timedOutRequests')]
    public function testTimeoutCancelsOnlyItsOwnRequests(\Closure $send): void
    {
        $client = $this->connectAndLock();
        $client->acquireLock('released', 'token', null, bound: true);
        $this->daemon->pause();
        Thrown::by(static fn () => $send($client), TimeoutException::class);
        Thrown::by(static fn () => $client->releaseLock('released', 'token'), TimeoutException::class);
        $this->daemon->resume();
        $this->assertUnaffected($client);
    }

    /** @return iterable<string, array{\Closure}> */
    public static function timedOutRequests(): iterable
    {
        yield 'lock wait' => [static fn (Client $c) => $c->acquireLock('busy', 'token', null, 600, bound: true)];
        yield 'partly sent request' => [static fn (Client $c) => $c->set('other', random_bytes(2 << 20))];
        yield 'late grants and responses' => [static fn (Client $c) => $c->pipeline([
            ['kv.get', ['key' => 'large']],
            ['lock.acquire', ['name' => 'mine', 'token' => 'token', 'bound' => true]],
            ['lock.acquire', ['name' => 'bound', 'token' => 'token', 'bound' => true]],
            ['lock.acquire', ['name' => 'detached', 'token' => 'token']],
            ['session.open', ['id' => 'other', 'token' => 'other']],
        ])];
    }

    public function testOversizedRequestAndResponse(): void
    {
        ini_set('coatcheck.timeout_ms', '60000');
        $client = $this->connectAndLock(['timeout' => 60]);
        Thrown::by(static fn () => $client->set('other', str_repeat('x', 17 << 20)), TooLargeException::class);
        $keys = array_fill(0, 17, 'large');
        Thrown::by(static fn () => $client->call('kv.mget', ['keys' => $keys]), TooLargeException::class);
        $this->assertUnaffected($client);
    }

    public function testRetriesDuringAnImport(): void
    {
        $client = $this->connectAndLock();
        $import = ChildProcess::fork(function (\Closure $report): bool {
            $report($this->observer->call('session.hold'));
            Daemon::eventually('the request is retried', fn () => $this->observer->call('session.hold') >= 2);
            return true;
        });
        $import->receive();
        $client->call('session.open', ['id' => 'other', 'wait_ms' => 60_000]);
        self::assertTrue($import->wait());
        $this->assertUnaffected($client);
    }

    public function testInterruptedWait(): void
    {
        TestEnvironment::requirePhpExtensions('pcntl');
        $client = $this->connectAndLock();
        $client->acquireLock('released', 'token', null, bound: true);
        $wasAsync = pcntl_async_signals(true);
        pcntl_signal(SIGUSR1, static function () use ($client): void {
            self::assertTrue($client->releaseLock('released', 'token'));
            throw new \DomainException();
        });
        $sender = ChildProcess::fork(function (): void {
            Daemon::eventually('the parent waits', fn () => $this->observer->lockInfo('busy')['waiters'] === 1);
            posix_kill(posix_getppid(), SIGUSR1);
        });
        try {
            Thrown::by(static fn () => $client->acquireLock('busy', 'token', null, 60), \DomainException::class);
            self::assertTrue(pcntl_async_signals());
        } finally {
            $sender->kill();
            pcntl_signal(SIGUSR1, SIG_DFL);
            pcntl_async_signals($wasAsync);
        }
        $this->assertUnaffected($client);
    }

    /** @param array<string, mixed> $options */
    private function connectAndLock(array $options = []): Client
    {
        $client = Client::connect($this->daemon->socket, $options + ['timeout' => 1]);
        $client->call('session.open', self::SESSION);
        $client->acquireLock('mine', 'token', null, bound: true);
        return $client;
    }

    private function assertUnaffected(Client $client): void
    {
        Daemon::eventually('the daemon responds again', static function () use ($client): bool {
            try {
                self::assertSame('value', $client->get('key'));
                return true;
            } catch (ConnectionException | TimeoutException) {
                return false;
            }
        });
        self::assertTrue($this->observer->call('session.is_locked', self::SESSION));
        self::assertTrue($this->observer->lockInfo('mine', 'token')['owned']);
        self::assertSame(0, $this->observer->lockInfo('busy')['waiters']);
        self::assertCount(3, $this->observer->heldLocks(), 'no other lock is held');
    }
}
