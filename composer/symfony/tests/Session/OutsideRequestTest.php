<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Session;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\MemoryLogger;
use Coatcheck\Client\Tests\Support\ServerProcess;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use PHPUnit\Framework\TestCase;
use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\RequestStack;
use Symfony\Component\HttpFoundation\Response;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\RedisSessionHandler;
use Symfony\Component\HttpKernel\Controller\ControllerResolver;
use Symfony\Component\HttpKernel\HttpKernel;

/**
 * Tests a process that reads sessions while its kernel handles no request, such as a WebSocket server.
 */
final class OutsideRequestTest extends TestCase
{
    use ClientTestTrait;

    private string $id;
    private RequestStack $requests;

    protected function setUp(): void
    {
        $this->id = bin2hex(random_bytes(16));
        $this->requests = new RequestStack();
    }

    public function testReadDoesNotLockTheVisitorOut(): void
    {
        TestEnvironment::requirePhpExtensions('redis');
        $socket = getenv('COATCHECK_TEST_DIR') . '/sessions-redis.sock';
        $redisServer = new ServerProcess(['redis-server', '--port', '0', '--unixsocket', $socket, '--save', '', '--dir', dirname($socket)]);
        Daemon::eventually('redis-server listens', static fn () => @stream_socket_client("unix://$socket") !== false);
        $redis = new \Redis();
        $redis->connect($socket);
        $createRedisHandler = static function () use ($redis): RedisSessionHandler {
            $handler = new RedisSessionHandler($redis);
            $handler->open('', 'PHPSESSID');
            return $handler;
        };

        foreach (['Redis' => $createRedisHandler, 'coatcheck' => $this->createHandler(...)] as $name => $createHandler) {
            $this->visit($createHandler(), 'first');
            $server = $createHandler();
            self::assertSame('first', $server->read($this->id), $name);
            self::assertSame('first', $this->visit($createHandler(), 'first'), $name);
            $server->read(bin2hex(random_bytes(16)));
            self::assertTrue($server->write($this->id, 'online'), $name);
            self::assertSame('online', $this->visit($createHandler(), 'last'), $name);
        }
        unset($redisServer);
    }

    public function testWriteDoesNotReplaceNewerData(): void
    {
        $this->visit($this->createHandler(), 'first');
        $server = $this->createHandler();
        $server->read($this->id);
        $this->visit($this->createHandler(), 'newer');
        self::assertFalse($server->write($this->id, 'stale'));
        self::assertSame('conflict', $server->lastError());
        self::assertSame('newer', $server->read($this->id));
    }

    public function testWriteToAnEarlierSessionDoesNotReplaceNewerData(): void
    {
        $this->visit($this->createHandler(), 'first');
        $server = $this->createHandler();
        $server->read($this->id);
        $server->open('', 'PHPSESSID');
        $server->read(bin2hex(random_bytes(16)));
        $this->visit($this->createHandler(), 'newer');
        self::assertFalse($server->write($this->id, 'stale'));
        self::assertFalse($server->write($this->id, ''));
        self::assertSame('conflict', $server->lastError());
        self::assertSame('newer', $server->read($this->id));
    }

    public function testWriteToAnEarlierSessionDoesNotUndoLogout(): void
    {
        $this->visit($this->createHandler(), 'logged in');
        $server = $this->createHandler();
        $server->read($this->id);
        $server->read(bin2hex(random_bytes(16)));
        self::client()->destroySession($this->id, prefix: 'outside');
        self::assertFalse($server->write($this->id, 'logged in, online'));
        self::assertSame('', $server->read($this->id));
        self::assertFalse($server->write($this->id, 'logged in, online'), 'after a second read');
        self::assertFalse(self::client()->sessionExists($this->id, 'outside'));
    }

    public function testWriteToForgottenSessionIsRejected(): void
    {
        $this->visit($this->createHandler(), 'first');
        $server = $this->createHandler();
        $server->read($this->id);
        for ($count = 0; $count < 3; $count++) {
            $newId = bin2hex(random_bytes(16));
            $server->read($newId);
            self::assertTrue($server->write($newId, str_repeat('x', 1_100_000)));
        }
        self::assertFalse($server->write($this->id, 'stale'));
        self::assertSame('forgotten', $server->lastError());
        self::assertSame('first', $server->read($this->id));
        self::assertTrue($server->write($this->id, 'current'));
    }

    public function testLastWriteWinsIfLockingIsOff(): void
    {
        $server = $this->createHandler(['locking' => false]);
        $server->read($this->id);
        $this->visit($this->createHandler(['locking' => false]), 'newer');
        self::assertTrue($server->write($this->id, 'last'));
        self::assertSame('last', $server->read($this->id));
    }

    public function testOnlyRequestsOfAWorkerLock(): void
    {
        $handler = $this->createHandler();
        $this->visit($handler, 'first');
        $readAndCheckLock = function () use ($handler): bool {
            $handler->read($this->id);
            $isLocked = self::client()->sessions($this->id)[0]['locked'];
            $handler->close();
            return $isLocked;
        };
        for ($served = 0; $served < 2; $served++) {
            self::assertTrue($this->handleRequest($readAndCheckLock));
            self::assertFalse($readAndCheckLock(), 'between requests');
        }
    }

    /** @param array<string, mixed> $options */
    private function createHandler(array $options = []): CoatcheckSessionHandler
    {
        $options += ['prefix' => 'outside', 'lock_wait' => 0, 'lock_failure' => 'fail'];
        $handler = new CoatcheckSessionHandler(self::client(), $options, new MemoryLogger(), $this->requests);
        $handler->open('', 'PHPSESSID');
        return $handler;
    }

    /** Stores $data in a request, and returns the previous data. */
    private function visit(\SessionHandlerInterface $handler, string $data): string
    {
        return $this->handleRequest(function () use ($handler, $data): string {
            $previous = $handler->read($this->id);
            self::assertTrue($handler->write($this->id, $data));
            $handler->close();
            return $previous;
        });
    }

    /** Runs $action in a request without a route, and returns its result. */
    private function handleRequest(\Closure $action): mixed
    {
        $controller = static function () use ($action, &$result): Response {
            $result = $action();
            return new Response();
        };
        $kernel = new HttpKernel(new EventDispatcher(), new ControllerResolver(), $this->requests);
        $kernel->handle(new Request(attributes: ['_controller' => $controller]), catch: false);
        return $result;
    }
}
