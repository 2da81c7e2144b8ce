<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\SessionHandle;
use Coatcheck\Tests\Packages\Daemon;
use Coatcheck\Tests\Packages\WebServer;

/**
 * PHP's session callbacks in every possible order.
 */
final class LifeCycleTest extends SessionTestCase
{
    public function testALockedRequestCostsTwoRoundTripsAlsoInStrictMode(): void
    {
        $this->page('start', 'counted', ['set' => 'v'])->body();
        $before = $this->requests();
        $this->page('start', 'counted', ['set' => 'w'])->body();
        $body = $this->page('start', 'counted', [], [], ['session.use_strict_mode' => '1'])->body();
        self::assertStringContainsString('{"set":"w"}', $body);
        self::assertSame(['session.commit' => 2.0, 'session.open' => 2.0], $this->requestsSince($before));
    }

    public function testStrictModeRefusesAnUnknownId(): void
    {
        $page = $this->page('start', 'made-up', ['set' => 'v'], [], ['session.use_strict_mode' => '1']);
        self::assertMatchesRegularExpression('/Set-Cookie: PHPSESSID=[A-Za-z0-9,-]{20,}/', $page->end());
        self::assertNull($this->stored('made-up'));
        self::assertSame(0, $this->locks());
    }

    public function testAVisitorWithoutACookieGetsASession(): void
    {
        $page = $this->page('start', '', ['set' => 'v']);
        self::assertSame(1, preg_match('/Set-Cookie: PHPSESSID=([A-Za-z0-9,-]{20,})/', $page->end(), $match));
        self::assertSame('set|s:1:"v";', $this->stored($match[1]));
    }

    public function testAnUnchangedSessionIsOnlyTouchedAndOneThatVanishedIsWritten(): void
    {
        $this->page('start', 'touched', ['set' => 'v'], [], ['session.gc_maxlifetime' => '100'])->body();
        $this->page('start', 'touched', [], [], ['session.gc_maxlifetime' => '1000'])->body();
        self::assertGreaterThan(900_000, $this->client->sessions('touched')[0]['ttl_ms']);
        self::assertSame('set|s:1:"v";', $this->stored('touched'));
        $this->page('start', 'zero', ['set' => 'v'], [], ['session.gc_maxlifetime' => '0'])->body();
        self::assertGreaterThan(1_400_000, $this->client->sessions('zero')[0]['ttl_ms'], '0 is the default');
    }

    public function testEveryEndingWritesAndReleases(): void
    {
        foreach (['exit', 'exception', 'memory', 'nothing'] as $how) {
            $this->page('end', "end-$how", ['how' => $how])->body();
            self::assertSame('ended|s:' . strlen($how) . ":\"$how\";", $this->stored("end-$how"));
            self::assertSame(0, $this->locks());
        }
    }

    public function testAnExceptionInAWrappedReadLeavesNoLockOnAKeptConnection(): void
    {
        $server = new WebServer(
            __DIR__ . '/pages',
            ['OPTIONS' => json_encode(['socket' => $this->daemon->socket]), 'PATH' => (string) getenv('PATH')],
        );
        $cookie = ['Cookie' => 'PHPSESSID=wrapped'];
        self::assertStringContainsString('thrown after the lock was taken', $server->get('wrapped.php', [], $cookie));
        Daemon::eventually('the lock is free', fn () => $this->locks() === 0);
        self::assertSame("bool(true)\n[]\nbool(true)\n", $server->get('start.php', ['set' => 'v'], $cookie));
        self::assertSame("bool(true)\n{\"set\":\"v\"}\nbool(true)\n", $server->get('start.php', [], $cookie));
        self::assertSame(2, $this->client->status()['connections'], 'one is kept over the requests, the other is ours');
    }

    public function testMethodsThatAreCalledOutOfTurn(): void
    {
        self::assertSame(
            [
                'string(0) ""', // an empty session
                'bool(true)', // written beside the current one
                'bool(true)', 'bool(true)', 'bool(true)',
                'bool(true)', 'string(14) "written beside"', 'int(0)', 'bool(true)',
                'bool(true)', 'bool(true)',
                'bool(true)', 'bool(true)',
            ],
            explode("\n", trim($this->page('other')->body())),
        );
        self::assertSame('again', $this->stored('current'));
        self::assertSame(0, $this->locks());
    }

    public function testIdsAreThoseOfTheFilesHandler(): void
    {
        $body = $this->page('ids')->body();
        self::assertSame(28, substr_count($body, "bool(false)\n"));
        self::assertSame(2, substr_count($body, "string(0) \"\"\n"));
        self::assertStringContainsString('invalid session ID: expected 1 to 256 characters', $body);
        self::assertSame(1, substr_count($body, 'Warning: '), $body);
    }

    public function testAFatalErrorWhileTheSessionIsDecodedDoesNotDestroyIt(): void
    {
        $data = 'object|O:6:"Broken":0:{}';
        $this->client->commitSession('cut', $this->client->openSession('cut')->fence, $data, 1000.0);
        $body = $this->page('cut', 'cut')->body();
        self::assertStringContainsString('Fatal error: Class Broken', $body);
        self::assertStringContainsString('did not destroy session 3c57c7aa5b2f3e50', $body);
        self::assertSame($data, $this->stored('cut'));
        self::assertSame(0, $this->locks());
    }

    public function testASessionThatDoesNotFitIntoTheMemoryIsKept(): void
    {
        $data = 'big|' . serialize(range(1, 400_000));
        $this->client->commitSession('big', $this->client->openSession('big')->fence, $data, 1000.0);
        $body = $this->page('start', 'big', [], [], ['memory_limit' => '12M'])->body();
        self::assertStringContainsString('Allowed memory size', $body);
        self::assertSame($data, $this->stored('big'));
        Daemon::eventually('the lock is free', fn () => $this->locks() === 0);
    }

    public function testAnOutageIsNeverAnEmptySession(): void
    {
        $this->page('start', 'kept', ['set' => 'v'])->body();
        $this->daemon->kill();
        $body = $this->page('start', 'kept', [], [], ['session.use_strict_mode' => '1']);
        $answer = $body->end();
        self::assertStringContainsString('failed to read session c20e4bd91f17e781', $answer);
        self::assertStringContainsString('no daemon listens on it', $answer);
        self::assertStringContainsString("bool(false)\n", $answer);
        self::assertStringNotContainsString('Set-Cookie', $answer, 'an outage does not cost the cookie');
    }

    public function testADaemonKilledBetweenReadAndWrite(): void
    {
        $holder = $this->holder('lost');
        $this->daemon->kill();
        $this->open();
        self::assertMatchesRegularExpression('/session a92350bed7546093 is (perhaps )?not written/', $holder->body());
    }

    public function testADaemonThatHangsIsATimeout(): void
    {
        $this->page('start', 'hangs', ['set' => 'v'])->body();
        $this->daemon->pause();
        $body = getenv('COATCHECK_TEST_MODE') === 'extension'
            ? $this->page('start', 'hangs', [], ['lock_wait' => 0], ['coatcheck.timeout_ms' => '200'])->body()
            : $this->page('start', 'hangs', [], ['lock_wait' => 0, 'timeout_ms' => 200])->body();
        $this->daemon->resume();
        self::assertStringContainsString('failed to read session cfd5b6860c15ab5c: session.open: no answer', $body);
        self::assertStringContainsString("bool(false)\n", $body);
    }

    public function testTheLabelFollowsTheSessionToANewId(): void
    {
        foreach (['1', '0'] as $delete) {
            $body = $this->page('label', "login-$delete", ['delete' => $delete])->body();
            self::assertMatchesRegularExpression('/^bool\(false\)\nbool\(true\)\nnew /', $body);
            $new = trim(substr($body, strpos($body, 'new ') + 4));
            $handles = array_column($this->client->sessions(label: 'user:42'), 'handle');
            self::assertContains(SessionHandle::of($new), $handles);
            self::assertNotContains(SessionHandle::of('another'), $handles);
            self::assertSame($delete === '1' ? 1 : 2, $this->client->call('session.end', ['label' => 'user:42']));
            self::assertSame([], $this->client->sessions(label: 'user:42'));
        }
    }

    public function testTheSavePathCarriesSettings(): void
    {
        $path = "unix://{$this->daemon->socket}?prefix=a%20shop&lock_wait=5";
        $wrong = ['socket' => '/nowhere.sock'];
        $this->page('start', 'configured', ['set' => 'v'], $wrong, ['session.save_path' => $path])->body();
        self::assertSame('set|s:1:"v";', $this->stored('configured', 'a shop'));
        $bad = "unix://{$this->daemon->socket}?lock_wiat=5";
        self::assertStringContainsString(
            'coatcheck: session.save_path: unknown option lock_wiat; there are lock_wait,',
            $this->page('start', 'configured', [], [], ['session.save_path' => $bad])->body(),
        );
        $directory = ['session.save_path' => '/tmp'];
        $this->page('start', 'plain', ['set' => 'v'], [], $directory)->body();
        self::assertSame('set|s:1:"v";', $this->stored('plain', '/tmp'));
        $this->page('start', 'bare', ['set' => 'v'], $wrong, ['session.save_path' => $this->daemon->socket])->body();
        self::assertSame('set|s:1:"v";', $this->stored('bare'));
    }

    /** @return array<string, float> the number of requests for each session method */
    private function requests(): array
    {
        $text = $this->daemon->metrics();
        preg_match_all('/^coatcheck_requests_total\{[^}]*method="(session\.[a-z_]+)"[^}]*\} (\S+)$/m', $text, $matches);
        $counts = [];
        foreach ($matches[1] as $at => $method) {
            $counts[$method] = ($counts[$method] ?? 0.0) + (float) $matches[2][$at];
        }
        return $counts;
    }

    /**
     * @param array<string, float> $before
     * @return array<string, float>
     */
    private function requestsSince(array $before): array
    {
        $since = [];
        foreach ($this->requests() as $method => $count) {
            $since[$method] = $count - ($before[$method] ?? 0.0);
        }
        ksort($since);
        return array_filter($since);
    }
}
