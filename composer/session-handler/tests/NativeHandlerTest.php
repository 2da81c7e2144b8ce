<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\Tests\Support\CgiRequest;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Ini;

/**
 * Tests interoperability with the extension's handler: shared data, shared locks, same warnings.
 */
final class NativeHandlerTest extends SessionTestCase
{
    public function testHandlersShareDataAndLocks(): void
    {
        $this->request('start', 'shared', ['set' => 'by the package'])->body();
        self::assertStringContainsString('{"set":"by the package"}', $this->requestNative('start', 'shared', ['set' => 'native'])->body());
        self::assertStringContainsString('{"set":"native"}', $this->request('start', 'shared')->body());
        $holder = $this->requestNative('hold', 'shared', ['barrier' => $this->barrierPath()]);
        $holder->awaitOutput('held');
        $waiter = $this->request('start', 'shared');
        Daemon::eventually('the request is waiting', fn () => ($this->client->heldLocks()[0]['waiters'] ?? 0) === 1);
        $this->resumeHolder();
        $holder->wait();
        self::assertStringContainsString('"by":"holder"', $waiter->body());
    }

    public function testMixedHandlersLoseNoUpdates(): void
    {
        $requests = [];
        for ($i = 0; $i < 10; $i++) {
            $requests[] = $this->request('count', 'both');
            $requests[] = $this->requestNative('count', 'both');
        }
        array_map(static fn (CgiRequest $request) => $request->wait(), $requests);
        self::assertSame('n|i:20;', $this->readStoredData('both'));
    }

    public function testLeaseDefaultsToDaemonSetting(): void
    {
        $this->useDaemon(['COATCHECK_LOCK_LEASE' => '5m']);
        foreach (['package' => $this->request(...), 'native' => $this->requestNative(...)] as $handler => $startRequest) {
            $holder = $startRequest('hold', 'leased', ['barrier' => $this->barrierPath($handler)]);
            $holder->awaitOutput('held');
            self::assertGreaterThan(200_000, $this->client->heldLocks()[0]['holders'][0]['lease_left_ms'], $handler);
            $this->resumeHolder($handler);
            $holder->wait();
        }
    }

    public function testContentionWarningsMatch(): void
    {
        $holder = $this->startHolder('contended');
        foreach (['fail', 'readonly', 'unlocked'] as $mode) {
            $options = ['lock_failure' => $mode, 'lock_wait' => '0'];
            $warnings = [];
            foreach (['package' => $this->request(...), 'native' => $this->requestNative(...)] as $handler => $startRequest) {
                $errorLog = $this->barrierPath("$handler-$mode.log");
                $startRequest('start', 'contended', ['set' => 'x'], $options, ['log_errors' => '1', 'error_log' => $errorLog])->wait();
                $warnings[$handler] = self::extractWarnings((string) file_get_contents($errorLog));
            }
            self::assertSame($warnings['native'], $warnings['package']);
            self::assertNotSame([], $warnings['package']);
        }
        $this->resumeHolder();
        $holder->wait();
    }

    public function testDestroyAndOutageWarningsMatch(): void
    {
        $warnings = [];
        foreach (['package' => $this->request(...), 'native' => $this->requestNative(...)] as $handler => $startRequest) {
            $slow = $startRequest('hold', 'doomed', ['barrier' => $this->barrierPath($handler)]);
            $slow->awaitOutput('held');
            $this->client->destroySession('doomed');
            $this->resumeHolder($handler);
            $warnings[$handler] = self::extractWarnings($slow->body());
        }
        self::assertSame($warnings['native'], $warnings['package']);
        self::assertNotSame([], $warnings['package']);
        $this->daemon->kill();
        self::assertSame(
            self::extractWarnings($this->requestNative('start', 'outage')->body()),
            self::extractWarnings($this->request('start', 'outage')->body()),
        );
    }

    public function testRegisterRecommendsLoadedExtension(): void
    {
        self::assertMatchesRegularExpression(
            '/^silently: The coatcheck extension is loaded; use session\.save_handler = coatcheck instead/',
            $this->request('deprecation', 'advice', [], [], Ini::extension($this->daemon->socket))->body(),
        );
        if (!extension_loaded('coatcheck')) {
            self::assertSame("bool(true)\n", $this->request('deprecation', 'advice')->body());
        }
    }

    /**
     * Sends a request that uses the extension's session handler.
     *
     * @param array<string, string> $query
     * @param array<string, string> $settings
     * @param array<string, string> $ini
     */
    private function requestNative(string $name, string $id, array $query = [], array $settings = [], array $ini = []): CgiRequest
    {
        $ini += ['session.save_handler' => 'coatcheck'] + Ini::extension($this->daemon->socket);
        foreach ($settings as $setting => $value) {
            $ini["coatcheck.$setting"] = $value;
        }
        return CgiRequest::start(__DIR__ . "/www/$name.php", $query, "PHPSESSID=$id", [], $ini);
    }

    /**
     * Extracts coatcheck's warnings from a response or a log, normalizing source locations, durations
     * and the prefix of INI settings.
     *
     * @return list<string>
     */
    private static function extractWarnings(string $body): array
    {
        preg_match_all('/coatcheck at .*$/m', $body, $matches);
        return array_map(
            static fn (string $warning) => (string) preg_replace(
                ['/ in \S+ on line \d+$/', '/\d+\.\d s/', '/coatcheck\.lock_/'],
                ['', 'N s', 'lock_'],
                $warning,
            ),
            $matches[0],
        );
    }
}
