<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

use PHPUnit\Framework\Assert;

/** A daemon with a gate whose tickets do not expire, so that a leak fails the test. */
final class GateDaemon
{
    private readonly Daemon $daemon;
    private readonly string $socket;

    public function __construct()
    {
        $this->socket = getenv('COATCHECK_TEST_DIR') . '/gate-' . bin2hex(random_bytes(4));
        $this->daemon = Daemon::start([
            'COATCHECK_GATE_ADDRESS' => "unix:$this->socket",
            'COATCHECK_GATE_CLAIM_TIMEOUT' => '1h',
        ]);
        Daemon::eventually('the gate listens', fn (): bool => file_exists($this->socket));
    }

    /** @return array<string, string> the server variables of an admitted, proxied request */
    public function admitRequest(): array
    {
        $connection = stream_socket_client("unix://$this->socket");
        fwrite($connection, "GET /try HTTP/1.0\r\nCookie: PHPSESSID=alice\r\n\r\n");
        Assert::assertSame(1, preg_match('/Coatcheck-Ticket: (\w+)/', stream_get_contents($connection), $match));
        return ['COATCHECK_GATE_ADDRESS' => "unix:$this->socket", 'HTTP_COATCHECK_TICKET' => $match[1]];
    }

    /** Waits until the gate has accepted $claims claims in total and $tickets tickets are out. */
    public function awaitState(int $claims, int $tickets): void
    {
        foreach (["claims_total{outcome=\"ok\"} $claims", "tickets $tickets"] as $line) {
            Daemon::eventually($line, fn (): bool => str_contains($this->daemon->metrics(), "coatcheck_gate_$line\n"));
        }
    }
}
