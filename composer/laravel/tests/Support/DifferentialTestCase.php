<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests\Support;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\ServerProcess;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Illuminate\Encryption\Encrypter;
use Illuminate\Foundation\Application;
use Illuminate\Http\Request;
use Illuminate\Http\Response;
use Illuminate\Redis\RedisServiceProvider;
use Illuminate\Routing\Route;
use Illuminate\Session\Middleware\StartSession;

/**
 * Runs the same requests against Laravel's Redis drivers and ours, and compares the results. The
 * requests come from two hosts, which use different agents if COATCHECK_TEST_AGENT is set.
 */
abstract class DifferentialTestCase extends LaravelTestCase
{
    private static ?ServerProcess $redisServer = null;

    protected function setUp(): void
    {
        parent::setUp();
        TestEnvironment::requirePhpExtensions('redis');
        $socket = self::redisSocket();
        self::$redisServer ??= new ServerProcess(
            ['redis-server', '--port', '0', '--unixsocket', $socket, '--save', '', '--dir', dirname($socket)],
        );
        Daemon::eventually('redis-server listens', static fn () => @stream_socket_client("unix://$socket") !== false);
    }

    public static function tearDownAfterClass(): void
    {
        self::$redisServer = null;
    }

    /** @param \Closure(Application, Application): mixed $scenario */
    protected function assertSameAsRedis(\Closure $scenario): void
    {
        $results = [];
        foreach (['redis', 'coatcheck'] as $driver) {
            $results[] = self::normalize($scenario($this->createHost($driver, 0), $this->createHost($driver, 1)));
        }
        self::assertSame(...$results);
    }

    /** @param array<string, mixed> $overrides */
    protected function createHost(string $driver, int $number, array $overrides = [], ?string $stage = null): Application
    {
        $connection = ['host' => self::redisSocket(), 'port' => 0];
        $app = $this->createApplication([
            'cache.default' => $driver,
            'cache.stores.redis' => ['driver' => 'redis', 'lock_connection' => 'locks'],
            'database.redis' => ['default' => $connection, 'locks' => $connection + ['database' => 1]],
            'coatcheck.dsn' => $number === 0 ? Daemon::sharedSocket() : TestEnvironment::getOtherSocket(),
            'coatcheck.migration.stage' => $stage,
            'session.driver' => $driver,
            'session.block' => $driver === 'redis' || !$this->locking,
        ]);
        $app->make('config')->set($overrides);
        $app->register(RedisServiceProvider::class);
        if (str_starts_with(Application::VERSION, '10.')) {
            $app->make('redis')->extend('phpredis', fn () => new Laravel10RedisConnector());
        }
        return $app;
    }

    /** Creates a host on which Redis does not lock sessions, and our driver throws instead of waiting. */
    protected function createUnblockedHost(string $driver, int $number, bool $isEncrypted = false): Application
    {
        $app = $this->createHost($driver, $number, [
            'session.block' => false,
            'session.encrypt' => $isEncrypted,
            'coatcheck.session.lock_wait' => 0,
            'coatcheck.session.lock_failure' => 'fail',
        ]);
        $app->instance('encrypter', new Encrypter(str_repeat('k', 16), 'AES-128-CBC'));
        return $app;
    }

    protected static function serve(Application $app, string $id, \Closure $action): mixed
    {
        return self::serveRoute($app, (new Route('POST', '/', []))->block(0, 60), $id, $action);
    }

    protected static function serveUnblocked(Application $app, string $id, \Closure $action): mixed
    {
        return self::serveRoute($app, new Route('POST', '/', []), $id, $action);
    }

    /** Serves a request, resetting the session store as Octane does, and returns the action's result. */
    protected static function serveRoute(Application $app, Route $route, string $id, \Closure $action): mixed
    {
        $request = Request::create('/', 'POST', [], ['laravel_session' => $id]);
        $request->setRouteResolver(static fn () => $route);
        $app->instance('request', $request);
        $app->make('session')->driver()->flush();
        $app->make(StartSession::class)->handle($request, static function (Request $request) use ($action, &$result) {
            $result = $action($request->session());
            return new Response();
        });
        $app->terminate();
        return $result;
    }

    /** The Redis store returns numbers as strings, whereas ours preserves their type. */
    protected static function normalize(mixed $result): mixed
    {
        return match (true) {
            is_array($result) => array_map(self::normalize(...), $result),
            is_int($result), is_float($result) => (string) $result,
            default => $result,
        };
    }

    protected static function redisSocket(): string
    {
        return getenv('COATCHECK_TEST_DIR') . '/redis.sock';
    }
}
