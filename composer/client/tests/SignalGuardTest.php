<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use PHPUnit\Framework\TestCase;

/**
 * Tests the points at which the stream transport begins and ends deferring signals. The handler of
 * SIGUSR1 throws, and that of SIGUSR2 uses the client.
 */
final class SignalGuardTest extends TestCase
{
    protected function setUp(): void
    {
        TestEnvironment::requirePhpExtensions('pcntl', 'posix');
    }

    public function testHandlerCanUseTheClientWhileARequestIsBeingCanceled(): void
    {
        $this->assertClientSurvives(['read' => SIGUSR1, 'write' => SIGUSR2]);
    }

    public function testSignalsStayAsynchronousIfAHandlerThrowsAsARequestBegins(): void
    {
        $this->assertClientSurvives(['disable' => SIGUSR1]);
    }

    /** @param array<string, int> $signalsByCall the signal that follows each call, in order */
    private function assertClientSurvives(array $signalsByCall): void
    {
        $script = [__DIR__ . '/Fixtures/signal_after_call.php', Daemon::sharedSocket(), json_encode($signalsByCall)];
        $command = [PHP_BINARY, '-dinclude_path=' . get_include_path(), ...$script];
        $process = proc_open($command, [1 => ['pipe', 'w'], 2 => ['redirect', 1]], $pipes);
        $output = stream_get_contents($pipes[1]);
        proc_close($process);
        self::assertSame(str_repeat('{"pending":[],"ping":true,"isAsync":true}' . "\n", 2), $output);
    }
}
