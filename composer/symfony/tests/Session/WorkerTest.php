<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests\Session;

use Coatcheck\Client\Tests\Support\CgiRequest;
use Coatcheck\Client\Tests\Support\Daemon;
use Coatcheck\Client\Tests\Support\Ini;
use PHPUnit\Framework\Attributes\TestWith;
use PHPUnit\Framework\TestCase;

/**
 * A property test for a handler that a long-running worker reuses; see Fixtures\Worker.
 */
final class WorkerTest extends TestCase
{
    /**
     * @testWith ["on", 1]
     *           ["on", 2]
     *           ["merge", 3]
     *           ["off", 4]
     */
    #[TestWith(['on', 1])]
    #[TestWith(['on', 2])]
    #[TestWith(['merge', 3])]
    #[TestWith(['off', 4])]
    public function testRequestReachesOnlySessionsItPresentedOrCreated(string $locking, int $seed): void
    {
        $socket = Daemon::sharedSocket();
        $request = CgiRequest::start(
            __DIR__ . '/Fixtures/run_worker.php',
            ['locking' => $locking, 'seed' => (string) $seed, 'requests' => '400'],
            environment: ['COATCHECK_TEST_AUTOLOAD' => (string) getenv('COATCHECK_TEST_AUTOLOAD')],
            ini: extension_loaded('coatcheck') ? Ini::extension($socket) : ['coatcheck.socket' => $socket],
        );
        self::assertSame('served 400', $request->body());
    }
}
