<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests\Support;

use Coatcheck\Client\Transport\TransportInterface;

/**
 * Counts round trips and can inject invalid parameters or errors.
 */
final class CountingTransport implements TransportInterface
{
    public int $roundTrips = 0;

    /** @var list<string> the methods of all calls so far */
    public array $methods = [];

    /**
     * @var array{string, array<string, mixed>}|null a method and the parameters to override in its
     *     next call
     */
    public ?array $override = null;

    /** @var list<\Coatcheck\Exception> thrown by the next round trips, after executing those of unknown outcome */
    public array $errors = [];

    public function __construct(private readonly TransportInterface $transport)
    {
    }

    public function call(string $method, array $params = []): mixed
    {
        $response = $this->pipeline([[$method, $params]])[0];
        return $response instanceof \Throwable ? throw $response : $response;
    }

    public function pipeline(array $calls): array
    {
        $this->roundTrips++;
        foreach ($calls as $key => [$method, $params]) {
            $this->methods[] = $method;
            if ($method === ($this->override[0] ?? null)) {
                $calls[$key] = [$method, $this->override[1] + $params];
                $this->override = null;
            }
        }
        $error = array_shift($this->errors);
        $responses = $error === null || $error->isOutcomeUnknown() ? $this->transport->pipeline($calls) : [];
        return $error === null ? $responses : throw $error;
    }

    public function socket(): string
    {
        return $this->transport->socket();
    }
}
