<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use Coatcheck\Client\Tests\Support\WebServer;

/**
 * Tests the sequences in which PHP invokes the session callbacks.
 */
final class LifecycleTest extends SessionTestCase
{
    public function testLockedRequestTakesTwoRoundTripsEvenInStrictMode(): void
    {
        $this->request('start', 'counted', ['set' => 'v'])->body();
        $before = $this->countRequests();
        $this->request('start', 'counted', ['set' => 'w'])->body();
        $body = $this->request('start', 'counted', [], [], ['session.use_strict_mode' => '1'])->body();
        self::assertStringContainsString('{"set":"w"}', $body);
        self::assertSame(['session.commit' => 2.0, 'session.open' => 2.0], $this->countRequestsSince($before));
    }

    public function testStrictModeRejectsUnknownId(): void
    {
        $request = $this->request('start', 'made-up', ['set' => 'v'], [], ['session.use_strict_mode' => '1']);
        self::assertMatchesRegularExpression('/Set-Cookie: PHPSESSID=[A-Za-z0-9,-]{20,}/', $request->wait());
        self::assertNull($this->readStoredData('made-up'));
        self::assertSame(0, $this->countLocks());
    }

    public function testCreatesSessionWithoutCookie(): void
    {
        $request = $this->request('start', '', ['set' => 'v']);
        self::assertSame(1, preg_match('/Set-Cookie: PHPSESSID=([A-Za-z0-9,-]{20,})/', $request->wait(), $match));
        self::assertSame('set|s:1:"v";', $this->readStoredData($match[1]));
    }

    public function testUnchangedSessionRefreshesTtl(): void
    {
        $this->request('start', 'touched', ['set' => 'v'], [], ['session.gc_maxlifetime' => '100'])->body();
        $this->request('start', 'touched', [], [], ['session.gc_maxlifetime' => '1000'])->body();
        self::assertGreaterThan(900_000, $this->client->sessions('touched')[0]['ttl_ms']);
        self::assertSame('set|s:1:"v";', $this->readStoredData('touched'));
        $this->request('start', 'zero', ['set' => 'v'], [], ['session.gc_maxlifetime' => '0'])->body();
        self::assertGreaterThan(1_400_000, $this->client->sessions('zero')[0]['ttl_ms'], '0 selects the default TTL');
        $this->request('start', 'negative', ['set' => 'v'], [], ['session.gc_maxlifetime' => '-5'])->body();
        self::assertGreaterThan(1_400_000, $this->client->sessions('negative')[0]['ttl_ms'], 'so does -5');
    }

    public function testWritesAndUnlocksOnEveryExitPath(): void
    {
        foreach (['exit', 'exception', 'memory', 'nothing'] as $how) {
            $this->request('exit', "end-$how", ['how' => $how])->body();
            self::assertSame('ended|s:' . strlen($how) . ":\"$how\";", $this->readStoredData("end-$how"));
            self::assertSame(0, $this->countLocks());
        }
    }

    public function testExceptionInDecoratorDoesNotLeakLock(): void
    {
        $server = new WebServer(
            __DIR__ . '/www',
            ['OPTIONS' => json_encode(['socket' => $this->daemon->socket]), 'PATH' => (string) getenv('PATH')],
        );
        $cookie = ['Cookie' => 'PHPSESSID=wrapped'];
        self::assertStringContainsString('thrown after the lock was taken', $server->get('wrapped.php', [], $cookie));
        Daemon::eventually('the lock is free', fn () => $this->countLocks() === 0);
        self::assertSame("bool(true)\n[]\nbool(true)\n", $server->get('start.php', ['set' => 'v'], $cookie));
        self::assertSame("bool(true)\n{\"set\":\"v\"}\nbool(true)\n", $server->get('start.php', [], $cookie));
        Daemon::eventually('only this test is connected', fn () => $this->client->status()['connections'] === 1);
    }

    public function testCallbacksInUnusualOrder(): void
    {
        self::assertSame(
            [
                'string(0) ""', // an empty session
                'bool(true)', // a write to another session
                'bool(true)', 'bool(true)', 'bool(true)',
                'bool(true)', 'string(14) "written beside"', 'int(0)', 'bool(true)',
                'bool(true)', 'bool(true)',
                'bool(true)', 'bool(true)',
            ],
            explode("\n", trim($this->request('callback-order')->body())),
        );
        self::assertSame('again', $this->readStoredData('current'));
        self::assertSame(0, $this->countLocks());
    }

    public function testValidatesIdsLikeFilesHandler(): void
    {
        $body = $this->request('ids')->body();
        self::assertSame(24, substr_count($body, "bool(false)\n"));
        self::assertSame(2, substr_count($body, "string(0) \"\"\n"));
        self::assertStringContainsString('invalid session ID: expected 1 to 256 characters', $body);
        self::assertSame(1, substr_count($body, 'Warning: '), $body);
    }

    public function testEmptyIdIsMissingSession(): void
    {
        self::assertSame('["","",true,true,{"locked":true},false,false]', $this->request('empty-id', 'own')->body());
    }

    public function testFatalErrorDuringDecodingPreservesSession(): void
    {
        TestEnvironment::requireDetectableDecodingFailures();
        $data = 'object|O:6:"Broken":0:{}';
        $this->client->commitSession('cut', $this->client->openSession('cut')->fencingToken, $data, 1000.0);
        $body = $this->request('fatal-decode', 'cut')->body();
        self::assertStringContainsString('Fatal error: Class Broken', $body);
        self::assertStringContainsString('did not destroy session 3c57c7aa5b2f3e50', $body);
        self::assertSame($data, $this->readStoredData('cut'));
        self::assertSame(0, $this->countLocks());
    }

    public function testExceedingMemoryLimitPreservesSession(): void
    {
        TestEnvironment::requireDetectableDecodingFailures();
        $data = 'big|' . serialize(range(1, 400_000));
        $this->client->commitSession('big', $this->client->openSession('big')->fencingToken, $data, 1000.0);
        $body = $this->request('start', 'big', [], [], ['memory_limit' => '12M'])->body();
        self::assertStringContainsString('Allowed memory size', $body);
        self::assertSame($data, $this->readStoredData('big'));
        Daemon::eventually('the lock is free', fn () => $this->countLocks() === 0);
    }

    public function testSessionWorksCloseToMemoryLimit(): void
    {
        $query = ['free' => (string) (3 << 20), 'bytes' => '100000'];
        self::assertSame("read 0\nbool(true)\n", $this->request('low-memory', 'tight', $query)->body());
        self::assertSame("read 100000\nbool(true)\n", $this->request('low-memory', 'tight', $query)->body());
        self::assertStringEndsWith('requests|i:2;', $this->readStoredData('tight'));
    }

    public function testOutageDoesNotYieldEmptySession(): void
    {
        $this->request('start', 'kept', ['set' => 'v'])->body();
        $this->daemon->kill();
        $response = $this->request('start', 'kept', [], [], ['session.use_strict_mode' => '1'])->wait();
        self::assertStringContainsString('failed to read session c20e4bd91f17e781', $response);
        self::assertStringContainsString('no daemon listens on this socket', $response);
        self::assertStringContainsString("bool(false)\n", $response);
        self::assertStringNotContainsString('Set-Cookie', $response, 'an outage must not replace the cookie');
    }

    public function testWarnsIfDaemonCrashesBeforeWrite(): void
    {
        $holder = $this->startHolder('lost');
        $this->daemon->kill();
        $this->resumeHolder();
        self::assertMatchesRegularExpression('/(failed|attempting) to write session a92350bed7546093/', $holder->body());
    }

    public function testUnresponsiveDaemonTimesOut(): void
    {
        $this->request('start', 'hangs', ['set' => 'v'])->body();
        $this->daemon->pause();
        $body = extension_loaded('coatcheck')
            ? $this->request('start', 'hangs', [], ['lock_wait' => 0], ['coatcheck.timeout_ms' => '200'])->body()
            : $this->request('start', 'hangs', [], ['lock_wait' => 0, 'timeout_ms' => 200])->body();
        $this->daemon->resume();
        self::assertStringContainsString('failed to read session cfd5b6860c15ab5c: session.open: no response', $body);
        self::assertStringContainsString("bool(false)\n", $body);
    }

    public function testReadsOptionsFromSavePath(): void
    {
        $path = "unix://{$this->daemon->socket}?prefix=a%20shop&lock_wait=5";
        $wrong = ['socket' => '/nowhere.sock'];
        $this->request('start', 'configured', ['set' => 'v'], $wrong, ['session.save_path' => $path])->body();
        self::assertSame('set|s:1:"v";', $this->readStoredData('configured', 'a shop'));
        $bad = "unix://{$this->daemon->socket}?lock_wiat=5";
        self::assertStringContainsString(
            'coatcheck: session.save_path: unknown option lock_wiat; valid options are lock_wait,',
            $this->request('start', 'configured', [], [], ['session.save_path' => $bad])->body(),
        );
        $directory = ['session.save_path' => '/tmp'];
        $this->request('start', 'plain', ['set' => 'v'], [], $directory)->body();
        self::assertSame('set|s:1:"v";', $this->readStoredData('plain', '/tmp'));
        $this->request('start', 'bare', ['set' => 'v'], $wrong, ['session.save_path' => $this->daemon->socket])->body();
        self::assertSame('set|s:1:"v";', $this->readStoredData('bare'));
    }

    /** @return array<string, float> the number of requests for each session method */
    private function countRequests(): array
    {
        $text = $this->daemon->metrics();
        preg_match_all('/^coatcheck_requests_total\{[^}]*method="(session\.[a-z_]+)"[^}]*\} (\S+)$/m', $text, $matches);
        $counts = [];
        foreach ($matches[1] as $index => $method) {
            $counts[$method] = ($counts[$method] ?? 0.0) + (float) $matches[2][$index];
        }
        return $counts;
    }

    /**
     * @param array<string, float> $before
     * @return array<string, float>
     */
    private function countRequestsSince(array $before): array
    {
        $since = [];
        foreach ($this->countRequests() as $method => $count) {
            $since[$method] = $count - ($before[$method] ?? 0.0);
        }
        ksort($since);
        return array_filter($since);
    }
}
