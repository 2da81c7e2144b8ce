<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Contract;

use Coatcheck\Client\Client;
use PHPUnit\Framework\TestCase;

/**
 * What a client does within one process. Both transports and the in-memory fake have a subclass.
 */
abstract class ClientContract extends TestCase
{
    use KeyValueCases;
    use LockCases;
    use LockObjectCases;
    use SessionCases;
    use ValidationCases;

    protected Client $client;

    /** Another client of the same store. */
    protected Client $other;

    /** A lock name and session ID for this test alone. */
    protected string $name;

    /** @return array{Client, Client} the client under test, and another one of the same store */
    abstract protected function createClients(): array;

    protected function setUp(): void
    {
        [$this->client, $this->other] = $this->createClients();
        $this->client->flush();
        $this->name = self::uniqueName('name');
    }

    protected function tearDown(): void
    {
        unset($this->client, $this->other);
    }

    /** Returns a name that no other test uses, because locks and sessions outlive a flush. */
    protected static function uniqueName(string $prefix): string
    {
        return $prefix . '-' . bin2hex(random_bytes(6));
    }
}
