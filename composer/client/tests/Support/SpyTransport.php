<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

use Coatcheck\Client\Client;
use Coatcheck\Client\Transport\TransportInterface;

/**
 * Records round trips. A hook lets tests interleave another client's requests between them.
 */
final class SpyTransport implements TransportInterface
{
    /** @var array<string, mixed> the parameters of the last single request */
    public array $lastParams = [];

    /** @var list<string> */
    private array $trips = [];

    /** @param (\Closure(string): void)|null $after called with the methods of each round trip */
    public function __construct(private readonly Client $client, private readonly ?\Closure $after = null)
    {
    }

    public function call(string $method, array $params = []): mixed
    {
        $this->lastParams = $params;
        $response = $this->client->getTransport()->call($method, $params);
        $this->record($method);
        return $response;
    }

    public function pipeline(array $calls): array
    {
        $responses = $this->client->getTransport()->pipeline($calls);
        $this->record(implode(' ', array_unique(array_column($calls, 0))));
        return $responses;
    }

    public function socket(): string
    {
        return $this->client->getTransport()->socket();
    }

    /** @return list<string> the methods of each round trip since the last call */
    public function drainRoundTrips(): array
    {
        $trips = $this->trips;
        $this->trips = [];
        return $trips;
    }

    private function record(string $methods): void
    {
        $this->trips[] = $methods;
        if ($this->after !== null) {
            ($this->after)($methods);
        }
    }
}
