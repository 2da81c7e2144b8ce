<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Latency;
use Coatcheck\Client\Tests\Support\FakeServer;
use Coatcheck\Client\Tests\Support\WebServer;
use Coatcheck\TimeoutException;
use PHPUnit\Framework\TestCase;

/**
 * Tests connection reuse across the requests of one PHP worker.
 */
final class PersistentConnectionTest extends TestCase
{
    private Daemon $daemon;
    private WebServer $server;
    private Client $client;

    protected function setUp(): void
    {
        $this->daemon = Daemon::start();
        $this->server = self::startWebServer($this->daemon->socket);
        $this->client = Client::connect($this->daemon->socket, ['transport' => 'stream']);
    }

    protected function tearDown(): void
    {
        unset($this->daemon, $this->server); // PHPUnit retains test instances until the run ends
    }

    public function testOneConnectionServesManyRequests(): void
    {
        $this->client->ping();
        foreach (range(1, 5) as $ignored) {
            self::assertSame('2', $this->server->get('request.php', ['do' => 'connections']));
        }
        // A non-persistent client opens an extra connection, which closes with the request.
        self::assertSame('3', $this->server->get('request.php', ['do' => 'connections', 'persistent' => '0']));
        $this->awaitConnections(2);
    }

    public function testLeakedLockIsReleasedEvenAfterFatalError(): void
    {
        foreach (['leak lock' => 'null', 'leak lock and crash' => 'Allowed memory size'] as $do => $response) {
            $request = ['do' => $do, 'lock' => 'leaked'];
            self::assertStringContainsString($response, $this->server->get('request.php', $request));
            Daemon::eventually('the lock is free', fn () => $this->client->lockInfo('leaked') === null);
        }
    }

    public function testNextRequestReleasesLockLeakedDuringShutdown(): void
    {
        self::assertStringEndsWith('true', $this->server->get('request.php', ['do' => 'hold in a late shutdown function', 'lock' => 'late']));
        $this->server->get('request.php', ['do' => 'connections']);
        self::assertNull($this->client->lockInfo('late'));
    }

    public function testRequestThatEndsAfterATimeoutReleasesItsLocks(): void
    {
        $this->client->set('key', 'v');
        $request = ['do' => 'leak lock and time out', 'lock' => 'lock', 'timeout' => '1', 'daemon' => $this->daemon->pid()];
        self::assertStringContainsString('TimeoutException', $this->server->get('request.php', $request));
        $this->daemon->resume();
        Daemon::eventually('the lock is free', fn () => $this->client->lockInfo('lock') === null);
        self::assertSame('"v"', $this->server->get('request.php', ['do' => 'get', 'key' => 'key']));
    }

    public function testClientsShareConnectionWithinRequest(): void
    {
        self::assertSame('true', $this->server->get('request.php', ['do' => 'two clients', 'lock' => 'shared']));
    }

    public function testUnreadResponseDoesNotReachNextRequest(): void
    {
        $fakeServer = new FakeServer(
            getenv('COATCHECK_TEST_DIR') . '/slow.sock',
            static function ($connection, int $count): void {
                $response = FakeServer::encodeResponse(FakeServer::readId($connection), $count === 0 ? str_repeat('theirs', 20) : 'mine');
                foreach ($count === 0 ? str_split($response) : [$response] as $part) {
                    usleep($count === 0 ? 20_000 : 0); // 2.5 s in total
                    if (@fwrite($connection, $part) === false) {
                        return; // the client has closed this connection and waits on the next one
                    }
                }
                fread($connection, 1);
            },
        );
        $server = self::startWebServer($fakeServer->socket);
        self::assertSame('exited mid-response', $server->get('request.php', ['do' => 'exit mid-response']));
        self::assertSame('"mine"', $server->get('request.php', ['do' => 'get', 'key' => 'mine']));
    }

    public function testLargeValueOnReusedConnection(): void
    {
        self::assertSame('"0 true"', $this->server->get('request.php', ['do' => 'large']));
        self::assertSame('"500000 true"', $this->server->get('request.php', ['do' => 'large']));
    }

    public function testRequestsFailFastAfterTimeout(): void
    {
        $send = fn () => $this->server->get('request.php', ['do' => 'get', 'key' => 'key', 'timeout' => '1']);
        $this->client->set('key', 'v');
        self::assertSame('"v"', $send());
        $this->daemon->pause();
        self::assertStringContainsString('no response within the timeout', $send());
        $seconds = Latency::measureMedian(static fn () => self::assertStringContainsString('nothing was sent', $send()));
        self::assertLessThan(0.5, $seconds, 'requests must fail within half the timeout');
        $this->daemon->resume();
        Daemon::eventually('the worker recovers', static fn () => $send() === '"v"');
        $this->awaitConnections(2);
    }

    public function testReconnectsAfterDaemonRestart(): void
    {
        $this->client->set('key', 'v');
        self::assertSame('"v"', $this->server->get('request.php', ['do' => 'get', 'key' => 'key']));
        $this->daemon->stop();
        $this->daemon->restart();
        self::assertSame('null', $this->server->get('request.php', ['do' => 'get', 'key' => 'key']));
        $this->awaitConnections(1);
    }

    /** The daemon still counts a closed connection until it notices the close. */
    private function awaitConnections(int $count): void
    {
        $connections = fn () => $this->server->get('request.php', ['do' => 'connections']);
        Daemon::eventually("$count connections are left", static fn () => $connections() === (string) $count);
    }

    private static function startWebServer(string $socket): WebServer
    {
        return new WebServer(__DIR__ . '/www', [
            'COATCHECK_TEST_SOCKET' => $socket,
            'COATCHECK_TEST_BOOTSTRAP' => __DIR__ . '/autoload.php',
        ]);
    }
}
