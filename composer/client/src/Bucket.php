<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Transport\ExtensionTransport;
use Coatcheck\Client\Transport\TransportInterface;

/**
 * A separate keyspace within a tenant.
 */
final class Bucket implements KeyValueInterface
{
    use KeyValueCommands;

    /** @var array{bucket?: string} added to the parameters of every request */
    private readonly array $params;

    /**
     * @param string $name empty for the default bucket
     */
    public function __construct(private readonly TransportInterface $transport, string $name)
    {
        $this->params = $name === '' ? [] : ['bucket' => $name];
        $this->extensionSocket = $transport instanceof ExtensionTransport ? $transport->socket() : null;
        $this->bucketName = $name;
    }

    public function call(string $method, array $params = []): mixed
    {
        return $this->transport->call($method, $params + $this->params);
    }

    public function pipeline(array $calls): array
    {
        $params = $this->params;
        return $this->transport->pipeline(
            array_map(static fn (array $call) => [$call[0], ($call[1] ?? []) + $params], $calls)
        );
    }
}
