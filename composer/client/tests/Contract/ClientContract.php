<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Client;
use Coatcheck\Client\Tests\Support\Daemon;
use PHPUnit\Framework\TestCase;

/**
 * Contract tests for transports, run against a real daemon. Each transport has a subclass.
 */
abstract class ClientContract extends TestCase
{
    use KeyValueCases;
    use LockCases;
    use SessionCases;
    use ErrorCases;
    use ForkCases;

    /** The options of Client::connect(). */
    protected const OPTIONS = [];

    protected Client $client;

    protected function setUp(): void
    {
        $this->client = Client::connect(Daemon::sharedSocket(), static::OPTIONS);
        $this->client->flush();
    }

    /** Returns a name that no other test uses, because locks and sessions outlive a flush. */
    protected static function uniqueName(string $prefix): string
    {
        return $prefix . '-' . bin2hex(random_bytes(6));
    }

    /** Returns another client of the same daemon. It always has its own connection. */
    protected static function connectOtherClient(): Client
    {
        return Client::connect(Daemon::sharedSocket(), ['transport' => 'stream']);
    }
}
