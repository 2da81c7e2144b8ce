<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\FakeServer;
use Coatcheck\Client\Tests\Support\WebServer;
use PHPUnit\Framework\TestCase;

/**
 * Tests the stream transport across the requests of one PHP worker.
 */
final class WebRequestTest extends TestCase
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

    public function testConnectionEndsWithRequest(): void
    {
        $this->client->ping();
        self::assertSame('2', $this->server->get('request.php', ['do' => 'connections']));
        Daemon::eventually('the connection is closed', fn () => $this->client->status()['connections'] === 1);
    }

    public function testLeakedLockIsReleasedEvenAfterFatalError(): void
    {
        $responses = ['leak lock' => 'null', 'leak lock and crash' => 'Allowed memory size', 'leak lock to child' => 'null'];
        foreach ($responses as $do => $response) {
            $request = ['do' => $do, 'lock' => 'leaked', 'daemon' => $this->daemon->pid()];
            self::assertStringContainsString($response, $this->server->get('request.php', $request));
            Daemon::eventually('the lock is free', fn () => $this->client->lockInfo('leaked') === null);
        }
    }

    public function testLockLeakedDuringShutdownIsReleased(): void
    {
        self::assertStringEndsWith('true', $this->server->get('request.php', ['do' => 'hold in a late shutdown function', 'lock' => 'late']));
        Daemon::eventually('the lock is free', fn () => $this->client->lockInfo('late') === null);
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
        self::assertSame('[1,1]', $this->server->get('request.php', ['do' => 'two clients']));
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

    public function testLargeValueInFirstBatch(): void
    {
        self::assertSame('"0 true"', $this->server->get('request.php', ['do' => 'large']));
        self::assertSame('"500000 true"', $this->server->get('request.php', ['do' => 'large']));
    }

    public function testRequestWaitsForOneTimeout(): void
    {
        $this->client->set('key', 'v');
        $this->daemon->pause();
        foreach (range(1, 2) as $ignored) {
            $errors = json_decode($this->server->get('request.php', ['do' => 'get twice', 'timeout' => '0.5']));
            self::assertStringContainsString('no response within the timeout', $errors[0]);
            self::assertStringContainsString('nothing was sent', $errors[1]);
        }
        $this->daemon->resume();
        self::assertSame('"v"', $this->server->get('request.php', ['do' => 'get', 'key' => 'key']));
    }

    public function testReconnectsAfterDaemonRestart(): void
    {
        $this->client->set('key', 'v');
        self::assertSame('"v"', $this->server->get('request.php', ['do' => 'get', 'key' => 'key']));
        $this->daemon->stop();
        $this->daemon->restart();
        self::assertSame('null', $this->server->get('request.php', ['do' => 'get', 'key' => 'key']));
    }

    private static function startWebServer(string $socket): WebServer
    {
        return new WebServer(__DIR__ . '/www', [
            'COATCHECK_TEST_SOCKET' => $socket,
            'COATCHECK_TEST_BOOTSTRAP' => __DIR__ . '/autoload.php',
        ]);
    }
}
