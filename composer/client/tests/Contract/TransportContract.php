<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;

/**
 * Adds what needs a real daemon or several processes. Each transport has a subclass.
 */
abstract class TransportContract extends ClientContract
{
    use ErrorCases;
    use ForkCases;
    use RestartCases;
    use SignalCases;

    /** The options of Client::connect(). */
    protected const OPTIONS = [];

    protected function createClients(): array
    {
        return [
            Client::connect(Daemon::sharedSocket(), static::OPTIONS),
            Client::connect(Daemon::sharedSocket(), ['transport' => 'stream']),
        ];
    }

    protected function tearDown(): void
    {
        ini_set('coatcheck.socket', Daemon::sharedSocket());
        parent::tearDown();
    }
}
