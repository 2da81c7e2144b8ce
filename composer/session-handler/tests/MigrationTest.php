<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Tests\Support\CgiRequest;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Ini;
use Coatcheck\Client\Tests\Support\ServerProcess;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use PHPUnit\Framework\Attributes\DataProvider;

/**
 * Tests dual writes. The old store is the files handler, unless a test selects another.
 */
final class MigrationTest extends SessionTestCase
{
    private const ID = 'visitor1';

    private string $directory;

    /** @var array<string, string> */
    private array $ini;

    /** @var array<string, mixed> */
    private array $options = [];

    protected function setUp(): void
    {
        parent::setUp();
        $this->directory = realpath(dirname($this->daemon->socket));
        $this->ini = ['session.save_path' => $this->directory, 'error_log' => "$this->directory/php.log"];
        touch($this->ini['error_log']);
    }

    /** @return array<string, array{string}> */
    public static function stages(): array
    {
        return ['shadow' => ['shadow'], 'live' => ['live']];
    }

    /** @dataProvider stages */
    #[DataProvider('stages')]
    public function testStagesExcludeEachOtherWithoutLockOfOldStore(string $stage): void
    {
        $holder = $this->startPaused($stage, 'count,pause', ['handler' => 'none']);
        $waiter = $this->startWaiter($stage === 'live' ? 'shadow' : 'live', 'count', ['handler' => 'none']);
        $this->resumeHolder();

        self::assertSame(['1', '2'], [$holder->body(), $waiter->body()]);
        self::assertSame(base64_encode('n|i:2;'), file_get_contents("$this->directory/encoded_" . self::ID));
    }

    /** @dataProvider stages */
    #[DataProvider('stages')]
    public function testWaiterBehindLogoutKeepsDataButRevivesNothing(string $stage): void
    {
        // In shadow, the logout is the first request that coatcheck sees.
        $this->start($stage === 'shadow' ? 'before' : $stage, 'count')->wait();
        $this->ini['session.use_strict_mode'] = '1';
        $holder = $this->startPaused($stage, 'pause,destroy');
        $waiter = $this->startWaiter($stage, 'count');
        $this->resumeHolder();

        self::assertSame(['1', '2'], [$holder->body(), $waiter->body()]);
        self::assertStringNotContainsString('Set-Cookie', $waiter->wait());
        $this->assertBothStoresHave(null);
    }

    public function testRedisAddressSelectsNoNamespaceAndLiveSurvivesItsDeath(): void
    {
        $redis = $this->startRedis();
        $this->start('shadow', 'count')->wait();
        self::assertSame('n|i:1;', $this->readStoredData(self::ID));

        $redis->terminate('KILL');

        self::assertSame('2', $this->start('live', 'count,gc,regenerate')->body());
        self::assertNull($this->readStoredData(self::ID));
        self::assertStringContainsString('failed to read session ' . SessionHandle::of(self::ID) . ' in the old store', $this->readLog());
    }

    /** @dataProvider stages */
    #[DataProvider('stages')]
    public function testStrictModeRefusesUnknownIdsWithoutTrace(string $stage): void
    {
        $this->ini['session.use_strict_mode'] = '1';
        foreach ([self::ID, '../malformed'] as $id) {
            $newId = self::parseCookie($this->start($stage, '', id: $id));

            $next = $this->start($stage, 'count', id: $newId);
            self::assertSame('1', $next->body());
            self::assertStringNotContainsString('Set-Cookie', $next->wait(), 'an empty session exists');
        }
        $this->assertBothStoresHave(null);
        self::assertSame('', $this->readLog());
    }

    public function testFailedPrimaryKeepsCookieInStrictMode(): void
    {
        $this->start('live', 'count')->wait();
        $this->ini['session.use_strict_mode'] = '1';
        $this->daemon->stop();

        $response = $this->start('live', 'count')->wait();

        self::assertStringContainsString('Uncaught ErrorException: coatcheck at', $response);
        self::assertStringNotContainsString('Set-Cookie', $response);
        self::assertStringEqualsFile($this->locateFile(), 'n|i:1;');
    }

    /** @dataProvider stages */
    #[DataProvider('stages')]
    public function testCollisionCheckMovesNoLock(string $stage): void
    {
        $holder = $this->startPaused($stage, 'create-id,pause,count');

        self::assertSame([SessionHandle::of(self::ID)], array_column($this->client->heldLocks(), 'name'));
        self::assertFalse(flock(fopen($this->locateFile(), 'r'), LOCK_EX | LOCK_NB));
        $this->resumeHolder();
        self::assertSame('1', $holder->body());
    }

    public function testUnchangedSessionIsCopiedAndLoggedOnce(): void
    {
        $this->start('before', 'count')->wait();
        foreach (['shadow' => 'coatcheck', 'live' => 'the old store'] as $stage => $secondary) {
            self::assertSame(['1', '1'], [$this->start($stage, '')->body(), $this->start($stage, '')->body()]);

            $this->assertBothStoresHave('n|i:1;');
            $message = "coatcheck migration ($stage): session " . SessionHandle::of(self::ID) . " was missing from $secondary";
            self::assertSame(1, substr_count($this->readLog(), $message));
            unlink($this->locateFile());
        }
    }

    public function testSlowReaderUndoesNothingOfUndeployedHost(): void
    {
        $redis = $this->startRedis();
        $this->start('shadow', 'count')->wait();
        foreach (['count' => '2', 'destroy' => 'empty'] as $step => $expected) {
            $reader = $this->startPaused('shadow', 'pause', barrier: $step);
            $this->start('before', $step)->wait();
            $this->resumeHolder($step);
            $reader->wait();

            self::assertSame($expected, $this->start('before', '')->body());
        }
        $redis->terminate('KILL');
    }

    public function testUnlockedReaderDoesNotCopyOverNewerWrite(): void
    {
        $this->options = ['session_locking' => 'Off'];
        file_put_contents("$this->directory/encoded_" . self::ID, base64_encode('n|i:1;'));
        $reader = $this->startPaused('shadow', 'pause,close', ['handler' => 'none']);
        $this->start('shadow', 'count', ['handler' => 'none'])->wait();
        $this->resumeHolder();

        self::assertSame('1', $reader->body());
        self::assertSame('n|i:2;', $this->readStoredData(self::ID, $this->directory));
    }

    public function testWriteThatLiveRejectsDoesNotStayInOldStore(): void
    {
        $redis = $this->startRedis();
        $this->start('live', 'count')->wait();
        $writer = $this->startPaused('live', 'count,pause');
        $this->start('before', 'destroy')->wait();
        $this->client->destroySession(self::ID);
        $this->resumeHolder();

        self::assertStringContainsString('rejected (destroyed)', $writer->wait());
        self::assertSame('empty', $this->start('before', '')->body());
        $redis->terminate('KILL');
    }

    public function testRequestWithoutLockLeavesWriteOfHolderInOldStore(): void
    {
        $this->options = ['lock_wait' => 0];
        $holder = $this->startPaused('live', 'count,pause', ['handler' => 'none']);
        $late = $this->startPaused('live', 'count,count,pause', ['handler' => 'none'], 'late');
        $this->resumeHolder();
        $holder->wait();
        $this->resumeHolder('late');

        self::assertStringContainsString('rejected (conflict)', $late->wait());
        self::assertStringEqualsFile("$this->directory/encoded_" . self::ID, base64_encode('n|i:1;'));
    }

    public function testOldStoreIsNotWrittenAfterFailedRead(): void
    {
        $file = "$this->directory/encoded_" . self::ID;
        file_put_contents($file, base64_encode('n|i:7;'));

        self::assertSame('1', $this->start('live', 'count', ['handler' => 'unreadable'])->body());
        self::assertStringEqualsFile($file, base64_encode('n|i:7;'));
    }

    public function testWriteThatFailsInShadowDoesNotReachCoatcheck(): void
    {
        $this->start('shadow', 'count', ['handler' => 'none'])->wait();

        $response = $this->start('shadow', 'count,close', ['handler' => 'false'])->wait();

        self::assertStringContainsString('Failed to write session data', $response);
        self::assertSame('n|i:1;', $this->readStoredData(self::ID, $this->directory));
    }

    public function testFullRedisStillServesUnchangedSession(): void
    {
        $redis = $this->startRedis();
        $this->start('shadow', 'count')->wait();
        $admin = new \Redis();
        $admin->connect("$this->directory/redis.sock");
        $admin->config('SET', 'maxmemory', '1');

        self::assertSame(['1', '1'], [$this->start('before', 'close')->body(), $this->start('shadow', 'close')->body()]);
        self::assertStringContainsString('failed to refresh session', $this->readLog());
        $redis->terminate('KILL');
    }

    public function testSecondaryFailsNoRequestSetsNoCookieAndLeaksNoSecret(): void
    {
        foreach (['false', 'warning', 'exception'] as $index => $fault) {
            $request = $this->start('live', 'count', ['handler' => $fault]);

            self::assertSame((string) ($index + 1), $request->body());
            self::assertStringNotContainsString('Set-Cookie', $request->wait());
            self::assertSame($index + 1, substr_count($this->readLog(), 'failed to write session'));
        }
        self::assertDoesNotMatchRegularExpression('/' . self::ID . '|n\|i:|secret/', $this->readLog());
    }

    public function testShadowOutlastsHungAndStoppedDaemon(): void
    {
        TestEnvironment::skipInQuickTier();
        $this->start('shadow', 'count')->wait();
        $this->ini += ['coatcheck.timeout_ms' => '20000', 'session.use_strict_mode' => '1'];
        $this->options = ['timeout_ms' => 250];
        $this->daemon->pause();

        $start = microtime(true);
        self::assertSame('20000 2', $this->start('shadow', 'count,print-timeout')->body());
        self::assertLessThan(15, microtime(true) - $start);

        $this->daemon->stop();
        self::assertSame('3', $this->start('shadow', 'count')->body());
        self::assertSame(2, substr_count($this->readLog(), 'coatcheck migration (shadow): failed to read session'));
    }

    public function testShadowKeepsIdsOfSiteHandler(): void
    {
        $this->ini['session.use_strict_mode'] = '1';
        $id = self::parseCookie($this->start('shadow', 'count', ['handler' => 'none'], id: ''));

        self::assertStringStartsWith('site_', $id);
        self::assertSame('2', $this->start('shadow', 'count', ['handler' => 'none'], $id)->body());
        self::assertStringContainsString('invalid session ID', $this->readLog());
    }

    /** @dataProvider stages */
    #[DataProvider('stages')]
    public function testResetAndDestructorsWork(string $stage): void
    {
        self::assertSame('1', $this->start($stage, 'count,count,reset,count,count-in-destructor')->body());
        $this->assertBothStoresHave('n|i:2;');
    }

    /** @dataProvider stages */
    #[DataProvider('stages')]
    public function testOldStoreStillCollectsGarbage(string $stage): void
    {
        touch($this->locateFile(), time() - 86_400);
        $this->start($stage, 'gc', id: 'other')->wait();
        $this->assertBothStoresHave(null);
    }

    public function testUnusableSetupsAreRejected(): void
    {
        self::assertStringContainsString('"dual"; valid stages are trial, shadow and live', $this->start('dual', '')->wait());
        self::assertStringContainsString('pass it to migrate() as $old', $this->start('live', '', ['register' => '1'])->wait());
        $this->ini += Ini::extension($this->daemon->socket) + ['session.save_handler' => 'coatcheck'];
        self::assertStringContainsString('from coatcheck to itself', $this->start('live', '')->wait());
        $this->ini['session.auto_start'] = '1';
        self::assertStringContainsString('turn session.auto_start off', $this->start('live', '')->wait());
    }

    /** @param array<string, string> $query */
    private function start(string $stage, string $steps, array $query = [], string $id = self::ID): CgiRequest
    {
        return $this->request('migrate', $id, ['stage' => $stage, 'steps' => $steps] + $query, $this->options, $this->ini);
    }

    /** @param array<string, string> $query */
    private function startPaused(string $stage, string $steps, array $query = [], string $barrier = 'holder'): CgiRequest
    {
        $path = $this->barrierPath($barrier);
        $request = $this->start($stage, $steps, $query + ['barrier' => $path]);
        Daemon::eventually('the request pauses', static fn () => file_exists("$path.reached"));
        return $request;
    }

    /** @param array<string, string> $query */
    private function startWaiter(string $stage, string $steps, array $query = []): CgiRequest
    {
        $request = $this->start($stage, $steps, $query);
        Daemon::eventually('the request waits', fn () => $this->client->status()['waiters'] === 1);
        return $request;
    }

    private function startRedis(): ServerProcess
    {
        TestEnvironment::requirePhpExtensions('redis');
        $socket = "$this->directory/redis.sock";
        $redis = new ServerProcess(['redis-server', '--port', '0', '--unixsocket', $socket, '--save', '', '--dir', $this->directory]);
        Daemon::eventually('Redis listens', static fn () => @stream_socket_client("unix://$socket") !== false);
        $this->ini = ['session.save_handler' => 'redis', 'session.save_path' => "unix://$socket"] + $this->ini;
        return $redis;
    }

    /** The old store's directory must be coatcheck's namespace, as it is after the migration. */
    private function assertBothStoresHave(?string $data): void
    {
        clearstatcache();
        self::assertSame($data, is_file($this->locateFile()) ? file_get_contents($this->locateFile()) : null);
        self::assertSame($data, $this->readStoredData(self::ID, $this->directory));
    }

    private static function parseCookie(CgiRequest $request): string
    {
        self::assertSame(1, preg_match('/PHPSESSID=([^;]+)/', $request->wait(), $match), $request->wait());
        return urldecode($match[1]);
    }

    private function locateFile(): string
    {
        return "$this->directory/sess_" . self::ID;
    }

    private function readLog(): string
    {
        return file_get_contents($this->ini['error_log']);
    }
}
