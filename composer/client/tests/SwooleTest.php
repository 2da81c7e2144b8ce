<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\ServerProcess;
use Coatcheck\Client\Tests\Support\TestEnvironment;
use PHPUnit\Framework\Attributes\DataProvider;
use PHPUnit\Framework\Attributes\Group;
use PHPUnit\Framework\TestCase;

/**
 * Runs Swoole/scenarios.php against a replay of Swoole, or against the real one if
 * COATCHECK_TEST_SWOOLE is the path of swoole.so. The scenarios load the extension if this process
 * has.
 */
final class SwooleTest extends TestCase
{
    private Daemon $daemon;

    protected function setUp(): void
    {
        $this->daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . '/' . bin2hex(random_bytes(6))]);
    }

    protected function tearDown(): void
    {
        unset($this->daemon);
    }

    /** @dataProvider scenarios */
    #[DataProvider('scenarios')]
    public function testScenario(string $scenario, array $expected): void
    {
        if (in_array($scenario, ['signals', 'interrupted waiter'], true)) {
            TestEnvironment::requirePhpExtensions('pcntl');
        }
        $this->assertResult($expected, $this->start($scenario));
    }

    /** @return iterable<string, array{string, array<mixed>}> */
    public static function scenarios(): iterable
    {
        yield 'what Swoole does' => ['runtime', [-1, [
            'type' => 'socket/coroutine',
            'empty buffer' => true,
            'partial fwrite' => 0,
            'full buffer' => false,
            'partial sendto' => true,
            'read timeout' => false,
            'exists' => [true, false],
        ]]];
        yield 'large values are intact' => ['values', [10, 10, 10]];
        yield 'large pipelines do not deadlock' => ['pipeline', [40, 40]];
        yield 'locks exclude other coroutines' => ['locks', [30, '30', [], null]];
        yield 'session locks exclude other coroutines' => ['sessions', [10, 'xxxxxxxxxx', []]];
        yield 'endRequest() spares running coroutines' => ['end request', [['running']]];
        yield 'locks pass in and out of coroutines' => ['handover', [['inner'], []]];
        yield 'a wait that cannot yield to the holder is rejected' => ['without hooks', ['accepted', 'would_block']];
        yield 'so is a read that waits for its turn' => ['reader without hooks', ['accepted', 'would_block']];
        yield 'the sleep hook is enough for waits' => ['sleep hook', [true, true, true]];
        yield 'endRequest() outside a coroutine spares running ones' => ['end request outside', [['running']]];
        yield 'a wait leaves signals to the running coroutine' => ['signals', ['granted', 'interrupted']];
        yield 'a signal handler that throws in a waiter spares other locks' => ['interrupted waiter', [[true, 'value', 0]]];
        yield 'waiters leave a connection for the holder' => ['descriptor limit', [[true, true, true]]];
        yield 'a held lock does not keep other connections open' => ['burst', [true]];
    }

    /** @group extension */
    #[Group('extension')]
    public function testExtensionFunctionsRejectWaits(): void
    {
        $this->assertResult([['accepted', 'would_block']], $this->start('functions'));
    }

    public function testLocksOfAllCoroutinesSurviveARestart(): void
    {
        $process = $this->start('restart');
        $observer = Client::connect($this->daemon->socket, ['transport' => 'stream']);
        Daemon::eventually('all locks are held', static fn () => count($observer->heldLocks()) === 10);
        $expiries = static fn () => array_map(
            static fn (array $lock) => $lock['holders'][0]['held_ms'] + $lock['holders'][0]['lease_left_ms'],
            array_column($observer->heldLocks(), null, 'name'),
        );
        $before = $expiries();
        $this->daemon->kill();
        $this->daemon->restart();
        $isExtended = static fn (int $expiry, string $name) => $expiry > $before[$name];
        Daemon::eventually('all leases are extended', static fn () => count(array_filter($expiries(), $isExtended, ARRAY_FILTER_USE_BOTH)) === 10);
        touch("{$this->daemon->socket}.restarted");
        $this->assertResult(array_fill(0, 10, true), $process);
    }

    private function start(string $scenario): ServerProcess
    {
        $extensions = array_filter([
            getenv('COATCHECK_TEST_SWOOLE'),
            extension_loaded('coatcheck') ? TestEnvironment::requireExtension() : false,
        ]);
        $options = array_map(static fn (string $path) => "-dextension=$path", $extensions);
        return new ServerProcess(
            [PHP_BINARY, ...$options, '-dinclude_path=' . get_include_path(), __DIR__ . '/Swoole/scenarios.php', $scenario, $this->daemon->socket],
            [],
            "{$this->daemon->socket}.out",
        );
    }

    /** @param ServerProcess $process runs for as long as it is referenced */
    private function assertResult(array $expected, ServerProcess $process): void
    {
        $read = fn () => (string) file_get_contents("{$this->daemon->socket}.out");
        Daemon::eventually('the scenario prints its result', static fn () => $read() !== '');
        self::assertSame(json_encode($expected), $read());
    }
}
