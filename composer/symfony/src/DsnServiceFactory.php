<?php

declare(strict_types=1);

namespace Coatcheck\Symfony;

use Coatcheck\Client\Client;
use Coatcheck\Symfony\Lock\CoatcheckStore;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Psr\Log\LoggerInterface;
use Symfony\Component\HttpFoundation\RequestStack;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\SessionHandlerFactory;
use Symfony\Component\Lock\PersistingStoreInterface;
use Symfony\Component\Lock\Store\StoreFactory;

/**
 * Creates services for coatcheck:// DSNs and delegates all others to Symfony. The choice is made at
 * runtime, because a DSN may come from an environment variable.
 *
 * @internal
 */
final class DsnServiceFactory
{
    /**
     * Wraps StoreFactory::createStore().
     *
     * @throws \InvalidArgumentException if the DSN or an option is invalid
     */
    public static function createLockStore(
        float $initialTtl,
        ?float $maxWait,
        string $bucket,
        mixed $connection,
    ): PersistingStoreInterface {
        return self::isCoatcheckDsn($connection)
            ? new CoatcheckStore(Client::connect($connection), $initialTtl, $maxWait, $bucket)
            : StoreFactory::createStore($connection);
    }

    /**
     * Wraps SessionHandlerFactory::createHandler().
     *
     * @param array<string, mixed> $options options for CoatcheckSessionHandler
     *
     * @throws \InvalidArgumentException if the DSN or an option is invalid
     */
    public static function createSessionHandler(
        array $options,
        ?LoggerInterface $logger,
        ?RequestStack $requests,
        mixed $connection,
        mixed ...$arguments,
    ): \SessionHandlerInterface {
        return self::isCoatcheckDsn($connection)
            ? new CoatcheckSessionHandler(Client::connect($connection), $options, $logger, $requests)
            : SessionHandlerFactory::createHandler($connection, ...$arguments);
    }

    private static function isCoatcheckDsn(mixed $connection): bool
    {
        return is_string($connection) && str_starts_with($connection, 'coatcheck://');
    }
}
