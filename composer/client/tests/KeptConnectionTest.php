<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\BadPeer;
use Coatcheck\Tests\Packages\Daemon;
use Coatcheck\Tests\Packages\WebServer;
use PHPUnit\Framework\TestCase;

/**
 * A persistent connection that a PHP process keeps for several requests.
 */
final class KeptConnectionTest extends TestCase
{
    private Daemon $daemon;
    private WebServer $server;
    private Client $client;

    protected function setUp(): void
    {
        $this->daemon = Daemon::start();
        $this->server = self::server($this->daemon->socket);
        $this->client = Client::connect($this->daemon->socket, ['transport' => 'stream']);
    }

    protected function tearDown(): void
    {
        unset($this->daemon, $this->server); // PHPUnit keeps this object until the end
    }

    public function testOneConnectionServesManyRequests(): void
    {
        $this->client->ping();
        foreach (range(1, 5) as $ignored) {
            self::assertSame('2', $this->server->get('request.php', ['do' => 'connections']));
        }
        // a connection that is not kept is an additional one, and ends with its request
        self::assertSame('3', $this->server->get('request.php', ['do' => 'connections', 'persistent' => '0']));
        $this->awaitConnections(2);
    }

    public function testAForgottenBoundLockEndsWithTheRequestEvenByAFatalError(): void
    {
        foreach (['forget' => 'null', 'forget and end badly' => 'Allowed memory size'] as $do => $answer) {
            $request = ['do' => $do, 'lock' => 'forgotten'];
            self::assertStringContainsString($answer, $this->server->get('request.php', $request));
            Daemon::eventually('the lock is free', fn () => $this->client->lockInfo('forgotten') === null);
        }
    }

    public function testWhatNoShutdownFunctionCouldReleaseEndsWithTheNextRequest(): void
    {
        self::assertStringEndsWith('true', $this->server->get('request.php', ['do' => 'hold in a late shutdown function', 'lock' => 'late']));
        $this->server->get('request.php', ['do' => 'connections']);
        self::assertNull($this->client->lockInfo('late'));
    }

    public function testRequestThatEndsAfterATimeoutReleasesItsLocks(): void
    {
        $this->client->set('key', 'v');
        $request = ['do' => 'forget and time out', 'lock' => 'lock', 'timeout' => '1', 'daemon' => $this->daemon->pid()];
        self::assertStringContainsString('TimeoutException', $this->server->get('request.php', $request));
        $this->daemon->resume();
        Daemon::eventually('the lock is free', fn () => $this->client->lockInfo('lock') === null);
        self::assertSame('"v"', $this->server->get('request.php', ['do' => 'get', 'key' => 'key']));
    }

    public function testTwoClientsOfARequestShareIt(): void
    {
        self::assertSame('true', $this->server->get('request.php', ['do' => 'two clients', 'lock' => 'shared']));
    }

    public function testAnAnswerLeftBehindIsNeverTakenForAnother(): void
    {
        $peer = new BadPeer(
            getenv('COATCHECK_TEST_DIR') . '/slow.sock',
            static function ($connection, int $count): void {
                $answer = BadPeer::answer(BadPeer::readId($connection), $count === 0 ? str_repeat('theirs', 20) : 'mine');
                foreach ($count === 0 ? str_split($answer) : [$answer] as $part) {
                    usleep($count === 0 ? 20_000 : 0); // 2.5 s in all
                    if (@fwrite($connection, $part) === false) {
                        return; // the client has closed this connection and waits on the next one
                    }
                }
                fread($connection, 1);
            },
        );
        $server = self::server($peer->socket);
        self::assertSame('ended in the middle', $server->get('request.php', ['do' => 'end in the middle']));
        self::assertSame('"mine"', $server->get('request.php', ['do' => 'get', 'key' => 'mine']));
    }

    public function testALargeValueOnAKeptConnection(): void
    {
        self::assertSame('"0 true"', $this->server->get('request.php', ['do' => 'large']));
        self::assertSame('"500000 true"', $this->server->get('request.php', ['do' => 'large']));
    }

    public function testADaemonThatHangsCostsAWorkerOneTimeLimitAndNotOneForEachRequest(): void
    {
        $ask = fn () => $this->server->get('request.php', ['do' => 'get', 'key' => 'key', 'timeout' => '1']);
        $this->client->set('key', 'v');
        self::assertSame('"v"', $ask());
        $this->daemon->pause();
        self::assertStringContainsString('no answer in time', $ask());
        Daemon::eventually('a request takes half of the time limit at most', static function () use ($ask): bool {
            $began = microtime(true);
            self::assertStringContainsString('nothing was sent', $ask());
            return microtime(true) - $began < 0.5;
        });
        $this->daemon->resume();
        Daemon::eventually('the worker recovers', static fn () => $ask() === '"v"');
        $this->awaitConnections(2);
    }

    public function testARestartOfTheDaemonBetweenRequestsIsNotNoticed(): void
    {
        $this->client->set('key', 'v');
        self::assertSame('"v"', $this->server->get('request.php', ['do' => 'get', 'key' => 'key']));
        $this->daemon->stop();
        $this->daemon->startAgain();
        self::assertSame('null', $this->server->get('request.php', ['do' => 'get', 'key' => 'key']));
        $this->awaitConnections(1);
    }

    /** The daemon still counts a closed connection until it notices the close. */
    private function awaitConnections(int $count): void
    {
        $connections = fn () => $this->server->get('request.php', ['do' => 'connections']);
        Daemon::eventually("$count connections are left", static fn () => $connections() === (string) $count);
    }

    private static function server(string $socket): WebServer
    {
        return new WebServer(__DIR__ . '/www', [
            'COATCHECK_TEST_SOCKET' => $socket,
            'COATCHECK_TEST_BOOTSTRAP' => __DIR__ . '/bootstrap.php',
        ]);
    }
}
