<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests;

use Coatcheck\Client\Client;
use Coatcheck\Client\Gate;
use Coatcheck\Client\Tests\Support\GateDaemon;
use PHPUnit\Framework\TestCase;

final class GateTest extends TestCase
{
    public function testEndOfRequestReturnsTheTicket(): void
    {
        $gate = new GateDaemon();
        $endings = [Client::endRequest(...), Gate::release(...)];
        if (extension_loaded('coatcheck')) {
            $endings[] = coatcheck_end_request(...);
        }
        foreach ($endings as $i => $endRequest) {
            $server = $gate->admitRequest();
            self::assertTrue(Gate::claim($server));
            self::assertFalse(Gate::claim($server), 'a process holds one ticket');
            $gate->awaitState(claims: $i + 1, tickets: 1);
            $endRequest();
            $gate->awaitState(claims: $i + 1, tickets: 0);
        }
    }

    public function testHeadersCannotChooseTheAddressOrAlterTheClaim(): void
    {
        $gate = new GateDaemon();
        $server = $gate->admitRequest();
        ['COATCHECK_GATE_ADDRESS' => $address, 'HTTP_COATCHECK_TICKET' => $ticket] = $server;

        self::assertFalse(Gate::claim(['HTTP_COATCHECK_GATE_ADDRESS' => $address, 'HTTP_COATCHECK_TICKET' => $ticket]));
        self::assertFalse(Gate::claim(['COATCHECK_GATE_TICKET' => ''] + $server));
        foreach (['', "$ticket\n", "$ticket\r\nX: y", $ticket . $ticket] as $malformed) {
            self::assertFalse(Gate::claim(['HTTP_COATCHECK_TICKET' => $malformed] + $server));
            if (extension_loaded('coatcheck')) {
                self::assertFalse(coatcheck_gate_claim($address, $malformed));
            }
        }
    }
}
