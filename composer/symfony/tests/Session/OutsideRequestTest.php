<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Session;

use Coatcheck\BusyException;
use Coatcheck\Client\Tests\Support\CgiRequest;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Ini;
use Coatcheck\Client\Tests\Support\MemoryLogger;
use Coatcheck\Client\Tests\Support\ServerProcess;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Coatcheck\Symfony\Tests\ClientTestTrait;
use PHPUnit\Framework\TestCase;
use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\RequestStack;
use Symfony\Component\HttpFoundation\Response;
use Symfony\Component\HttpFoundation\Session\Session;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\RedisSessionHandler;
use Symfony\Component\HttpFoundation\Session\Storage\MockArraySessionStorage;
use Symfony\Component\HttpKernel\Controller\ControllerResolver;
use Symfony\Component\HttpKernel\HttpKernel;

/**
 * Tests access to a session outside its visitor's requests, as by a WebSocket server or an admin page.
 */
final class OutsideRequestTest extends TestCase
{
    use ClientTestTrait;

    private string $id;
    private RequestStack $requests;
    private ?ServerProcess $redisServer = null;

    protected function setUp(): void
    {
        $this->id = bin2hex(random_bytes(16));
        $this->requests = new RequestStack();
    }

    protected function tearDown(): void
    {
        $this->redisServer = null;
    }

    public function testReadDoesNotLockTheVisitorOut(): void
    {
        foreach ($this->createHandlerFactories() as $name => $createHandler) {
            $this->visit($createHandler(), 'first');
            $server = $createHandler();
            self::assertSame('first', $server->read($this->id), $name);
            self::assertSame('first', $this->visit($createHandler(), 'first'), $name);
            $server->read(bin2hex(random_bytes(16)));
            self::assertTrue($server->write($this->id, 'online'), $name);
            self::assertSame('online', $this->visit($createHandler(), 'last'), $name);
        }
    }

    public function testExpiredSessionCanBeWrittenAgain(): void
    {
        foreach ($this->createHandlerFactories() as $name => $createHandler) {
            $worker = $createHandler(['ttl' => 1]);
            $worker->read($this->id);
            self::assertTrue($worker->write($this->id, 'first'), $name);
            Daemon::eventually('the session has expired', fn () => $createHandler()->read($this->id) === '');
            self::assertSame('', $worker->read($this->id), $name);
            self::assertTrue($worker->write($this->id, 'second'), $name);
        }
    }

    public function testMalformedIdIsMissingSession(): void
    {
        foreach ($this->createHandlerFactories() as $name => $createHandler) {
            foreach (['', 'not/an/id'] as $id) {
                $useId = static fn () => [
                    $createHandler()->read($id),
                    $createHandler()->destroy($id),
                ];
                self::assertSame(['', true], $useId(), $name);
                self::assertSame(['', true], $this->handleRequest($useId), $name);
            }
        }
    }

    public function testWriteToMalformedIdIsRejected(): void
    {
        $handler = $this->createHandler();
        self::assertTrue($handler->updateTimestamp('', 'data'));
        self::assertFalse($handler->write('', 'data'));
        self::assertSame('invalid_id', $handler->lastError());
    }

    public function testPageDoesNotLockAnotherVisitorOut(): void
    {
        foreach ($this->createHandlerFactories() as $name => $createHandler) {
            $this->visit($createHandler(), 'first');
            $page = $createHandler();
            $read = fn () => [$page->validateId($this->id), $page->read($this->id)];
            self::assertSame([true, 'first'], $this->handleRequest($read, 'admin'), $name);
            self::assertSame('first', $this->visit($createHandler(), 'first'), $name);
            self::assertTrue($this->handleRequest(fn () => $page->write($this->id, 'notified'), 'admin'), $name);
            self::assertSame('notified', $this->visit($createHandler(), 'last'), $name);
        }
    }

    public function testPageNeitherReplacesNewerDataOfAnotherVisitorNorUndoesLogout(): void
    {
        $page = $this->createHandler();
        $read = fn () => $page->read($this->id);
        $write = fn () => $page->write($this->id, 'stale');
        $this->visit($this->createHandler(), 'first');
        $this->handleRequest($read, 'admin');
        $this->visit($this->createHandler(), 'newer');
        self::assertFalse($this->handleRequest($write, 'admin'));
        self::assertSame('newer', $this->handleRequest($read, 'admin'));
        self::client()->destroySession($this->id, prefix: 'outside');
        self::assertFalse($this->handleRequest($write, 'admin'));
        self::assertFalse(self::client()->sessionExists($this->id, 'outside'));
    }

    public function testPageWaitsForTheRequestOfAnotherVisitorBeforeItWrites(): void
    {
        $this->visit($this->createHandler(), 'first');
        $visitor = $this->createHandler();
        $this->handleRequest(fn () => $visitor->read($this->id));
        $page = $this->createHandler();
        $this->handleRequest(fn () => $page->read($this->id), 'admin');
        $write = fn () => $this->handleRequest(fn () => $page->write($this->id, 'notified'), 'admin');
        Thrown::by($write, BusyException::class);
        $visitor->close();
        self::assertTrue($write());
    }

    public function testPageLocksOnlyTheSessionThatPhpHasStarted(): void
    {
        $this->visit($this->createHandler(), 'first');
        $environment = ['SOCKET' => Daemon::sharedSocket(), 'COATCHECK_TEST_AUTOLOAD' => (string) getenv('COATCHECK_TEST_AUTOLOAD')];
        $ini = extension_loaded('coatcheck') ? Ini::extension(Daemon::sharedSocket()) : [];
        $expected = "before: none\nstarted: own\nmigrated: own\nsaved: none\nrestarted: own\nsaved again: none\n";
        foreach (['', 'decorated-'] as $idPrefix) {
            $query = ['other' => $this->id, 'id_prefix' => $idPrefix];
            $response = CgiRequest::start(__DIR__ . '/Fixtures/read_other_session.php', $query, '', $environment, $ini);
            self::assertSame($expected, $response->body(), $idPrefix);
        }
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

    public function testPageThatClosesTheHandlerAfterManyReadsSavesItsOwnSession(): void
    {
        $page = $this->createHandler();
        $this->handleRequest(function () use ($page): void {
            $page->read($this->id);
            foreach (['a', 'b', 'c'] as $suffix) {
                $page->read($this->id . $suffix);
                self::assertTrue($page->write($this->id . $suffix, str_repeat('x', 1_100_000)));
            }
            $page->close();
            self::assertFalse($page->write("{$this->id}a", 'forgotten'));
            self::assertTrue($page->write($this->id, 'own'));
        });
    }

    public function testLastWriteWinsIfLockingIsOff(): void
    {
        $server = $this->createHandler(['locking' => false]);
        $server->read($this->id);
        $this->visit($this->createHandler(['locking' => false]), 'newer');
        self::assertTrue($server->write($this->id, 'last'));
        self::assertSame('last', $server->read($this->id));

        $this->createHandler(['locking' => false])->destroy($this->id);
        self::assertSame('', $server->read($this->id));
        self::assertTrue($server->write($this->id, 'anew'));
        self::assertSame('anew', $server->read($this->id));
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

    /** @return array<string, \Closure> like createHandler(), for Redis as the control and for coatcheck */
    private function createHandlerFactories(): array
    {
        TestEnvironment::requirePhpExtensions('redis');
        $socket = getenv('COATCHECK_TEST_DIR') . '/' . uniqid('redis') . '.sock';
        $command = ['redis-server', '--port', '0', '--unixsocket', $socket, '--save', '', '--dir', dirname($socket)];
        $this->redisServer = new ServerProcess($command);
        Daemon::eventually('redis-server listens', static fn () => @stream_socket_client("unix://$socket") !== false);
        $redis = new \Redis();
        $redis->connect($socket);
        $createRedisHandler = static function (array $options = []) use ($redis): RedisSessionHandler {
            $handler = new RedisSessionHandler($redis, $options);
            $handler->open('', 'PHPSESSID');
            return $handler;
        };
        return ['Redis' => $createRedisHandler, 'coatcheck' => $this->createHandler(...)];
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
    private function handleRequest(\Closure $action, ?string $sessionId = null): mixed
    {
        $controller = static function () use ($action, &$result): Response {
            $result = $action();
            return new Response();
        };
        $kernel = new HttpKernel(new EventDispatcher(), new ControllerResolver(), $this->requests);
        $request = new Request(attributes: ['_controller' => $controller]);
        $request->setSession(new Session(new MockArraySessionStorage()));
        $request->getSession()->setId($sessionId ?? $this->id);
        $kernel->handle($request, catch: false);
        return $result;
    }
}
