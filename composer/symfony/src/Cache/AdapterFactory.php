<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Cache;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Symfony\DsnServiceFactory;
use Symfony\Component\Cache\Adapter\AbstractAdapter;
use Symfony\Component\Cache\Adapter\AdapterInterface;
use Symfony\Component\Cache\Marshaller\MarshallerInterface;

/**
 * Wraps AbstractAdapter::createAdapter(), with which Symfony 8.2 builds a pool that has only a provider.
 * It is an object so that the arguments keep their positions, which derived pools replace by index.
 *
 * @internal
 */
final class AdapterFactory
{
    /** The parameters are CoatcheckAdapter's. */
    public function __construct(
        private readonly ?string $bucket,
        private readonly bool $evictable = true,
        private readonly bool $holdsRateLimits = false,
        private readonly ?NamespacePin $pin = null,
    ) {
    }

    /**
     * @throws \InvalidArgumentException if the connection is unsupported, or is coatcheck's and there is no bucket
     *
     * @psalm-suppress UndefinedMethod added in Symfony 8.2
     */
    public function createAdapter(
        mixed $connection,
        string $namespace = '',
        int $defaultLifetime = 0,
        ?MarshallerInterface $marshaller = null,
        mixed ...$arguments,
    ): AdapterInterface {
        if (!$connection instanceof ClientInterface) {
            return AbstractAdapter::createAdapter($connection, $namespace, $defaultLifetime, $marshaller, ...$arguments);
        }
        $bucket = DsnServiceFactory::requireBucket($this->bucket, DsnServiceFactory::MISSING_CACHE_BUCKET);
        return new CoatcheckAdapter($connection, $namespace, $defaultLifetime, $marshaller, $bucket, $this->evictable, $this->holdsRateLimits, $this->pin);
    }
}
