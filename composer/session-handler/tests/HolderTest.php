<?php

declare(strict_types=1);

namespace Coatcheck\Session\Tests;

use Coatcheck\Tests\Packages\Ini;
use Coatcheck\Tests\Packages\Page;

final class HolderTest extends SessionTestCase
{
    public function testListingsShowNoPartOfTheUrl(): void
    {
        $ini = getenv('COATCHECK_TEST_MODE') === 'extension'
            ? ['session.save_handler' => 'coatcheck'] + Ini::extension($this->daemon->socket)
            : [];
        $script = __DIR__ . '/pages/hold.php';
        // Some web servers append PATH_INFO to SCRIPT_FILENAME.
        $page = Page::begin("$script/reset/SECRET", ['gate' => $this->gate(), 'by' => 'SECRET'], 'PHPSESSID=SECRET', [
            'OPTIONS' => json_encode(['socket' => $this->daemon->socket]),
            'REQUEST_URI' => '/hold.php/reset/SECRET?by=SECRET',
            'PATH_INFO' => '/reset/SECRET',
        ], $ini);
        $page->awaitOutput('held');
        $locks = $this->client->heldLocks();
        $overview = $this->client->call('server.overview');
        $this->open();
        $page->end();

        self::assertSame($script, $locks[0]['holders'][0]['script']);
        self::assertStringNotContainsString('SECRET', json_encode($locks) . $overview);
    }
}
