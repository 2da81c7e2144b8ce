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

    private const EVICTABLE_METHODS = ['kv.set' => true, 'kv.mset' => true, 'kv.setnx' => true, 'kv.incr_by' => true];

    /** @var array{bucket?: string} added to the parameters of every request */
    private readonly array $params;

    /**
     * @param string $name empty for the default bucket
     * @param bool $evictable see withEvictableWrites()
     */
    public function __construct(
        private readonly TransportInterface $transport,
        string $name,
        private readonly bool $evictable = false,
    ) {
        $this->params = $name === '' ? [] : ['bucket' => $name];
        $this->extensionSocket = $transport instanceof ExtensionTransport ? $transport->socket() : null;
        $this->bucketName = $name;
    }

    public function call(string $method, array $params = []): mixed
    {
        return $this->transport->call($method, $params + $this->defaultParams($method));
    }

    public function pipeline(array $calls): array
    {
        return $this->transport->pipeline(
            array_map(fn (array $call) => [$call[0], ($call[1] ?? []) + $this->defaultParams($call[0])], $calls)
        );
    }

    /** @return array{bucket?: string, evictable?: true} */
    private function defaultParams(string $method): array
    {
        return $this->evictable && isset(self::EVICTABLE_METHODS[$method])
            ? $this->params + ['evictable' => true]
            : $this->params;
    }
}
