<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests\Support;

use Coatcheck\Client\Transport\TransportInterface;

/**
 * Counts round trips, and can spoil a request.
 */
final class CountingTransport implements TransportInterface
{
    public int $roundTrips = 0;

    /**
     * @var array{string, array<string, mixed>}|null the method, and parameters for its next call,
     *     even invalid ones
     */
    public ?array $spoiled = null;

    public function __construct(private readonly TransportInterface $transport)
    {
    }

    public function call(string $method, array $params = []): mixed
    {
        return $this->pipeline([[$method, $params]])[0];
    }

    public function pipeline(array $calls): array
    {
        $this->roundTrips++;
        foreach ($calls as $key => [$method, $params]) {
            if ($method === ($this->spoiled[0] ?? null)) {
                $calls[$key] = [$method, $this->spoiled[1] + $params];
                $this->spoiled = null;
            }
        }
        return $this->transport->pipeline($calls);
    }

    public function socket(): string
    {
        return $this->transport->socket();
    }
}
