<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\Tests\Support\CgiRequest;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Ini;
use Coatcheck\Client\Tests\Support\ServerProcess;
use Coatcheck\Client\Tests\Support\TestEnvironment;

/**
 * Runs www/migrate.php. The old store selects the implementation: "php" is SiteHandler behind
 * migrate(), while "files" and "redis" are behind coatcheck_migration. Only "files" locks.
 */
abstract class MigrationTestCase extends SessionTestCase
{
    protected const ID = 'visitor1';

    protected string $directory;

    /** @var array<string, string> */
    protected array $ini;

    /** @var array<string, string> the query parameters of every request */
    protected array $query = [];

    protected ?ServerProcess $redis = null;

    private string $store = 'php';

    /** The namespace that the site will have after the migration. */
    protected string $prefix;

    /** @return array<string, array{string}> */
    public static function stores(): array
    {
        return self::unlockedStores() + self::fileStores();
    }

    /** @return array<string, array{string}> */
    public static function unlockedStores(): array
    {
        return ['php' => ['php'], 'redis' => ['redis']];
    }

    /** @return array<string, array{string}> */
    public static function fileStores(): array
    {
        return ['php' => ['php'], 'files' => ['files']];
    }

    /** Most data sets are skipped in the quick tier, so useStore() starts the daemon. */
    protected function setUp(): void
    {
    }

    protected function tearDown(): void
    {
        $this->redis = null;
        parent::tearDown();
    }

    /** The quick tier runs each implementation in one stage. */
    protected function useStore(string $store, ?string $stage = null): void
    {
        $quickStage = ['php' => 'shadow', 'files' => 'live'][$store] ?? null;
        if ($quickStage === null || ($stage ?? $quickStage) !== $quickStage) {
            TestEnvironment::skipInQuickTier();
        }
        $this->useDaemon([]);
        $this->store = $store;
        $this->directory = realpath(dirname($this->daemon->socket));
        $this->prefix = "$this->directory//shop";
        $this->ini = [
            'session.save_path' => $this->directory,
            'coatcheck.prefix' => 'shop',
            'error_log' => "$this->directory/php.log",
            'sys_temp_dir' => $this->directory, // for a trial's marker
        ];
        touch($this->ini['error_log']);
        $this->awaitDaemon();
        if ($store === 'redis') {
            $this->startRedis();
        }
    }

    /**
     * @param string $stage "before" uses the old store alone
     * @param array<string, string> $query
     */
    protected function start(string $stage, string $steps, array $query = [], string $id = self::ID): CgiRequest
    {
        return $this->request('migrate', $id, $query + $this->buildQuery($stage, $steps), ini: $this->buildIni($stage));
    }

    /** @return array<string, string> */
    protected function buildQuery(string $stage, string $steps): array
    {
        return $this->query + ['steps' => $steps] + ($this->store === 'php' ? ['stage' => $stage] : []);
    }

    /** @return array<string, string> */
    protected function buildIni(string $stage): array
    {
        if ($this->store === 'php') {
            return $this->ini;
        }
        return $this->ini + Ini::extension($this->daemon->socket) + [
            'session.save_handler' => $stage === 'before' ? $this->store : 'coatcheck_migration',
            'coatcheck.migration_handler' => $this->store,
            'coatcheck.migration_stage' => $stage,
        ];
    }

    protected function startPaused(string $stage, string $steps, string $barrier = 'holder'): CgiRequest
    {
        $request = $this->start($stage, $steps, ['barrier' => $this->barrierPath($barrier)]);
        Daemon::eventually('the request pauses', fn () => file_exists($this->barrierPath($barrier) . '.reached'));
        return $request;
    }

    protected function startWaiter(string $stage, string $steps): CgiRequest
    {
        $request = $this->start($stage, $steps, ['barrier' => $this->barrierPath('waiter')]);
        Daemon::eventually('the request waits', fn () => $this->client->status()['waiters'] === 1);
        return $request;
    }

    /** The daemon listens before it is ready. Unlike a trial, the test's client waits for that. */
    protected function awaitDaemon(): void
    {
        $this->readCoatcheck();
    }

    protected function assertBothStoresHave(?string $data): void
    {
        self::assertSame([$data, $data], [$this->readOldStore(), $this->readCoatcheck()], $this->readLog());
    }

    protected function assertNoFailureWasLogged(): void
    {
        self::assertDoesNotMatchRegularExpression('/migration \(\w+\): failed/', $this->readLog());
    }

    protected function assertOnlyLogLineMatches(string $format): void
    {
        self::assertStringMatchesFormat("[%s] coatcheck migration $format", trim($this->readLog()));
    }

    protected function readOldStore(): ?string
    {
        $data = $this->store === 'redis'
            ? $this->connectToRedis()->get('PHPREDIS_SESSION:' . self::ID)
            : @file_get_contents($this->locateFile());
        return $data === false ? null : $data;
    }

    protected function readCoatcheck(): ?string
    {
        return $this->readStoredData(self::ID, $this->prefix);
    }

    protected function connectToRedis(): \Redis
    {
        $client = new \Redis();
        $client->connect("$this->directory/redis.sock");
        return $client;
    }

    protected static function parseCookie(CgiRequest $request): string
    {
        self::assertSame(1, preg_match('/PHPSESSID=([^;]+)/', $request->wait(), $match), $request->wait());
        return urldecode($match[1]);
    }

    protected function locateFile(): string
    {
        return "$this->directory/sess_" . self::ID;
    }

    protected function readLog(): string
    {
        return file_get_contents($this->ini['error_log']);
    }

    private function startRedis(): void
    {
        TestEnvironment::requirePhpExtensions('redis');
        $socket = "$this->directory/redis.sock";
        $this->redis = new ServerProcess(['redis-server', '--port', '0', '--unixsocket', $socket, '--save', '', '--dir', $this->directory]);
        Daemon::eventually('Redis listens', static fn () => @stream_socket_client("unix://$socket") !== false);
        $this->ini['session.save_path'] = "unix://$socket"; // sys_temp_dir then selects the namespace
    }
}
