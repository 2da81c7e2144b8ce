<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;
use PHPUnit\Framework\Attributes\DataProvider;

trait RestartCases
{
    /** @dataProvider workerStates */
    #[DataProvider('workerStates')]
    public function testEndRequestReleasesLeftoversAfterRestart(bool $holdsWorkerLock, bool $hasReconnected): void
    {
        $daemon = Daemon::start(['COATCHECK_DATA' => getenv('COATCHECK_TEST_DIR') . "/$this->name", 'COATCHECK_LOCK_LEASE' => '5m']);
        ini_set('coatcheck.socket', $daemon->socket);
        $client = Client::connect($daemon->socket, static::OPTIONS);
        if ($holdsWorkerLock) {
            $client->acquireLock('worker', 'token', null, bound: true, workerScoped: true);
        }
        $client->acquireLock('plain', 'token', null, bound: true);
        $client->acquireLock('leased', 'token', 300, bound: true);
        $client->pipeline([['lock.acquire', ['name' => 'pipelined', 'token' => 'token', 'bound' => true]]]);
        $client->openSession('session', 'token', prefix: 'shop');
        $daemon->kill();
        $daemon->restart();
        $observer = Client::connect($daemon->socket, ['transport' => 'stream']);
        self::assertNotNull($observer->lockInfo('plain'));
        if ($hasReconnected) {
            $client->get('key');
        }

        Client::endRequest();

        self::assertSame($holdsWorkerLock ? ['worker'] : [], array_column($observer->heldLocks(), 'name'));
        $client->releaseLock('worker', 'token');
    }

    /** @return iterable<string, array{bool, bool}> */
    public static function workerStates(): iterable
    {
        yield 'disconnected' => [false, false];
        yield 'reconnected' => [false, true];
        yield 'disconnected, with a worker lock' => [true, false];
        yield 'reconnected, with a worker lock' => [true, true];
    }
}
