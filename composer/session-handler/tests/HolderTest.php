<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Client\Tests\Support\CgiRequest;
use Coatcheck\Client\Tests\Support\Ini;

final class HolderTest extends SessionTestCase
{
    public function testListingsShowNoPartOfTheUrl(): void
    {
        $ini = extension_loaded('coatcheck')
            ? ['session.save_handler' => 'coatcheck'] + Ini::extension($this->daemon->socket)
            : [];
        $script = __DIR__ . '/www/hold.php';
        // Some web servers append PATH_INFO to SCRIPT_FILENAME.
        $request = CgiRequest::start("$script/reset/SECRET", ['barrier' => $this->barrierPath(), 'by' => 'SECRET'], 'PHPSESSID=SECRET', [
            'OPTIONS' => json_encode(['socket' => $this->daemon->socket]),
            'REQUEST_URI' => '/hold.php/reset/SECRET?by=SECRET',
            'PATH_INFO' => '/reset/SECRET',
        ], $ini);
        $request->awaitOutput('held');
        $locks = $this->client->heldLocks();
        $report = $this->client->call('server.status', ['details' => true]);
        $this->resumeHolder();
        $request->wait();

        self::assertSame($script, $locks[0]['holders'][0]['route']);
        self::assertStringNotContainsString('SECRET', json_encode([$locks, $report], JSON_THROW_ON_ERROR));
    }
}
