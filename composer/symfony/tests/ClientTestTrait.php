<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;

/**
 * Creates clients for the shared test daemon or a dedicated one.
 */
trait ClientTestTrait
{
    protected static function client(): Client
    {
        return Client::connect(Daemon::sharedSocket());
    }

    /** Always uses a stream, because the extension has only one socket. */
    protected static function connectTo(Daemon $daemon): Client
    {
        return Client::connect($daemon->socket, ['transport' => 'stream']);
    }

    /** Returns a name that no other test uses. */
    protected static function uniqueName(): string
    {
        return 'test' . bin2hex(random_bytes(6));
    }
}
