<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\Tests\Support\Cluster;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\WebServer;
use PHPUnit\Framework\Attributes\DataProvider;

/**
 * Tests what sets the trial stage apart, in migrate() and the extension. A busy host can pause a healthy
 * trial, so only the assertions after skipIfTrialTimedOut() may depend on the daemon's responses.
 */
final class TrialTest extends MigrationTestCase
{
    /** @dataProvider stores */
    #[DataProvider('stores')]
    public function testVisitorSeesOnlyOldStore(string $store): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useStore($store);
        $this->ini['session.use_strict_mode'] = '1';
        $browse = function (string $stage): array {
            $id = '../malformed';
            $pages = [];
            foreach (['count', '', 'count,count,reset,count', 'create-id,count,regenerate', 'count,abort', 'gc', 'destroy', ''] as $steps) {
                $request = $this->start($stage, $steps, id: $id);
                $hasCookie = str_contains($request->wait(), 'PHPSESSID');
                $id = $hasCookie ? self::parseCookie($request) : $id;
                $pages[] = [$request->body(), $hasCookie];
            }
            return $pages;
        };
        $expected = $browse('before');

        self::assertSame($expected, $browse('trial'));
        $this->daemon->stop();
        self::assertSame($expected, $browse('trial'));
    }

    /** @dataProvider fileStores */
    #[DataProvider('fileStores')]
    public function testDoesNotAlwaysTimeOut(string $store): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useStore($store);
        $this->client->openSession(self::ID, 'token', prefix: $this->prefix);

        // If it did, skipIfTrialTimedOut() would hide that from the other tests.
        Daemon::eventually('a request gets every response in time', function (): bool {
            file_put_contents($this->ini['error_log'], '');
            array_map(rmdir(...), glob("$this->directory/coatcheck-trial-*"));
            $this->start('trial', 'count,close,start,regenerate,close,start,reset,abort,start,close,start,destroy', id: 'other')->wait();
            $this->start('trial', 'count')->wait();
            return !str_contains($this->readLog(), 'failed to');
        });
        self::assertNotEmpty($this->client->call('server.status', ['contention' => true])['contention']['routes']);
    }

    /** @dataProvider fileStores */
    #[DataProvider('fileStores')]
    public function testWaitsForNoLockAndStillWrites(string $store): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useStore($store);
        $this->client->openSession(self::ID, 'token', prefix: $this->prefix, route: 'export');
        $this->ini['coatcheck.lock_failure'] = 'fail';

        $this->assertReopensHundredTimes();

        $this->skipIfTrialTimedOut();
        $this->assertBothStoresHave('n|i:100;');
        self::assertSame('', $this->readLog());
        $route = $this->client->call('server.status', ['contention' => true])['contention']['routes'][0];
        self::assertSame(['export', 101, 0], [$route['route'], $route['failed_waits'], $route['waited_ms']]);
        $this->start('trial', 'destroy')->wait();
        $this->skipIfTrialTimedOut();
        $this->assertBothStoresHave(null);
    }

    /** @dataProvider unlockedStores */
    #[DataProvider('unlockedStores')]
    public function testDoesNotLogConflictAfterDenial(string $store): void
    {
        $this->useStore($store);
        $this->ini['coatcheck.lock_failure'] = 'readonly';
        $holder = $this->startPaused('shadow', 'count,pause');
        $late = $this->startPaused('trial', 'count,count,pause', 'late');
        $this->resumeHolder();
        $holder->wait();
        $this->resumeHolder('late');

        self::assertSame(['2', '2'], [$late->body(), $this->start('shadow', '')->body()]);
        $this->skipIfTrialTimedOut();
        $this->assertBothStoresHave('n|i:2;');
        self::assertSame('', $this->readLog());
    }

    /** @return iterable<string, array{string, string}> */
    public static function outages(): iterable
    {
        foreach (array_keys(self::fileStores()) as $store) {
            foreach (['hung', 'killed', 'starting', 'leaderless'] as $outage) {
                yield "$store, $outage" => [$store, $outage];
            }
        }
    }

    /** @dataProvider outages */
    #[DataProvider('outages')]
    public function testGivesUpOnDaemonOnce(string $store, string $outage): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useStore($store);
        if ($outage === 'hung') {
            $this->daemon->pause();
        } elseif ($outage === 'killed') {
            $this->daemon->kill();
            touch($this->daemon->socket, time() + 20); // prolongs the time in which clients expect a restart
        } elseif ($outage === 'starting') {
            $this->client->call('session.hold', ['prefix' => $this->prefix]); // responds as during a replay
        } else {
            $cluster = new Cluster($this->directory, firstHost: 4);
            $this->daemon = $cluster->startAgent();
            $cluster->kill();
        }

        $this->assertReopensHundredTimes();

        $this->assertOnlyLogLineMatches('(trial): failed to reach coatcheck; skipping it for 10 s: %s');
    }

    /** @dataProvider fileStores */
    #[DataProvider('fileStores')]
    public function testLeavesNoLockAfterGivingUpOnResponse(string $store): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useStore($store);
        $request = $this->startPaused('trial', 'count,pause,abort,start,pause');
        $this->daemon->pause();
        $this->resumeHolder();
        Daemon::eventually('the request gives up', fn () => str_contains($this->readLog(), 'failed to reach'));
        $this->daemon->resume();

        Daemon::eventually('the lock is released', fn () => $this->countLocks() === 0);
        $this->resumeHolder('holder-next');
        self::assertSame('empty', $request->body());
    }

    /** @dataProvider fileStores */
    #[DataProvider('fileStores')]
    public function testLeavesNoLockAfterGivingUpOnPartlySentWrite(string $store): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useStore($store);
        $request = $this->startPaused('trial', 'count,enlarge,pause,close,pause');
        $this->daemon->pause();
        $this->resumeHolder();
        Daemon::eventually('the request goes on', fn () => file_exists($this->barrierPath('holder-next') . '.reached'));
        $this->daemon->resume();

        Daemon::eventually('the lock is released', fn () => $this->countLocks() === 0);
        $this->resumeHolder('holder-next');
        self::assertSame('1', $request->body());
    }

    /** @dataProvider fileStores */
    #[DataProvider('fileStores')]
    public function testWorkerTriesAgainWithoutEndOfRequest(string $store): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useStore($store);
        $this->daemon->kill();
        $worker = $this->startPaused('trial', 'count,pause,reopen-forever');
        $this->daemon->restart();
        $this->resumeHolder();

        Daemon::eventually('the worker copies the session', function (): bool {
            $this->skipIfTrialTimedOut();
            return $this->readCoatcheck() !== null;
        });
        $worker->kill();
        self::assertSame('n|i:1;', $this->readCoatcheck());
    }

    /** @dataProvider fileStores */
    #[DataProvider('fileStores')]
    public function testPauseOutlastsRequest(string $store): void
    {
        $this->useStore($store);
        $worker = new WebServer(__DIR__ . '/www', ['OPTIONS' => json_encode(['socket' => $this->daemon->socket])], $this->buildIni('trial'));
        $this->daemon->pause();

        $start = microtime(true);
        foreach (range(1, 10) as $count) {
            $body = $worker->get('migrate.php', $this->buildQuery('trial', 'count,close,end-request'), ['Cookie' => 'PHPSESSID=' . self::ID]);
            self::assertSame("$count", $body);
        }

        $this->assertOneLinePerPause($start);
    }

    /** @dataProvider fileStores */
    #[DataProvider('fileStores')]
    public function testGivingUpKeepsNamedLocks(string $store): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useStore($store);
        $request = $this->startPaused('trial', 'lock,count,pause,close,start,count,close,pause');
        $this->daemon->pause();
        $this->resumeHolder();
        Daemon::eventually('the request goes on', fn () => file_exists($this->barrierPath('holder-next') . '.reached'));
        $this->daemon->resume();

        Daemon::eventually('only the named lock is held', fn () => array_column($this->client->heldLocks(), 'name') === ['report']);
        $this->resumeHolder('holder-next');
        self::assertSame('2', $request->body());
    }

    /** @dataProvider fileStores */
    #[DataProvider('fileStores')]
    public function testUserSessionsWorkDuringPause(string $store): void
    {
        TestEnvironment::skipInQuickTier();
        $this->useStore($store);
        $this->daemon->pause();
        $request = $this->startPaused('trial', 'count,pause,end-user-sessions');
        $this->daemon->resume();
        $this->resumeHolder();

        self::assertSame('1', $request->body());
    }

    public function testOnlyRecentMarkerPausesOtherProcesses(): void
    {
        TestEnvironment::skipInQuickTier();
        $marker = $this->createMarker();
        self::assertStringContainsString('-' . fileowner($marker) . '-', basename($marker));
        foreach ([[0, 0], [10, 1], [-3600, 1]] as [$ageSeconds, $attempts]) {
            touch($marker, time() - $ageSeconds);
            self::assertSame($attempts, $this->countAttempts(1), "a marker that is $ageSeconds s old");
            self::assertSame(0, $this->countAttempts(1), 'the attempt renews the marker');
        }
    }

    public function testPlantedLinkIsNotFollowed(): void
    {
        TestEnvironment::skipInQuickTier();
        $marker = $this->createMarker();
        rmdir($marker);
        symlink("$this->directory/target", $marker);

        self::assertSame(2, $this->countAttempts(2));
        self::assertFileDoesNotExist("$this->directory/target");
    }

    public function testEachRequestDecidesWithoutMarker(): void
    {
        TestEnvironment::skipInQuickTier();
        rmdir($this->createMarker());
        $ini = $this->ini;
        $restrictions = [
            ['sys_temp_dir' => "$this->directory/missing"],
            ['sys_temp_dir' => '/var/empty', 'open_basedir' => "$this->directory:" . dirname(__DIR__, 2)],
            ['disable_functions' => 'sys_get_temp_dir'],
            ['disable_functions' => 'mkdir'],
        ];
        foreach ($restrictions as $restriction) {
            $this->ini = $restriction + $ini;
            self::assertSame(2, $this->countAttempts(2), json_encode($restriction));
        }
        $this->ini = ['disable_functions' => 'posix_geteuid'] + $ini;
        self::assertSame(1, $this->countAttempts(2), 'the marker does not need the posix extension');
    }

    /** Stops the daemon, lets migrate() notice that, and returns the path of its marker. */
    private function createMarker(): string
    {
        TestEnvironment::requirePhpExtensions('posix');
        $this->useStore('php');
        $this->daemon->stop();
        self::assertSame(1, $this->countAttempts(1));
        $markers = glob("$this->directory/coatcheck-trial-*", GLOB_ONLYDIR);
        self::assertCount(1, $markers);
        return $markers[0];
    }

    /** Sends requests during an outage, each to a new process, and returns how many tried the daemon. */
    private function countAttempts(int $requests): int
    {
        file_put_contents($this->ini['error_log'], '');
        for ($i = 0; $i < $requests; $i++) {
            self::assertSame('2', $this->start('trial', 'count,close,start,count,destroy')->body());
        }
        return $this->countPauses();
    }

    /** Also asserts that nothing else was logged. */
    private function countPauses(): int
    {
        $lines = file($this->ini['error_log'], FILE_IGNORE_NEW_LINES);
        foreach ($lines as $line) {
            self::assertStringMatchesFormat('[%s] coatcheck migration (trial): failed to reach coatcheck; skipping it for 10 s: %s', $line);
        }
        return count($lines);
    }

    /** A marker's time has whole seconds, so a pause lasts at least nine. */
    private function assertOneLinePerPause(float $start): void
    {
        self::assertContains($this->countPauses(), range(1, (int) ceil((microtime(true) - $start) / 9)));
    }

    /** If a configured timeout applied, the request would outlast the test. */
    private function assertReopensHundredTimes(): void
    {
        $this->ini += ['coatcheck.timeout_ms' => '60000', 'coatcheck.connect_timeout_ms' => '60000'];
        $this->ini['disable_functions'] = 'ini_set'; // as under php_admin_value

        $request = $this->start('trial', str_repeat('count,close,start,', 100));
        $request->awaitOutput("\r\n\r\n");
        self::assertSame('100', $request->body());
        self::assertSame('n|i:100;', $this->readOldStore());
    }

    private function skipIfTrialTimedOut(): void
    {
        TestEnvironment::skipIfTrialTimedOut($this->readLog());
    }
}
