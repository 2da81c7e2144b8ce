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
 * Creates the services for the DSNs in Symfony's own configuration. Symfony creates those that do
 * not begin with coatcheck://. A DSN can come from the environment, so it is known only here.
 *
 * @internal
 */
final class Dsn
{
    /** Takes the place of StoreFactory::createStore(). */
    public static function lockStore(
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
     * Takes the place of SessionHandlerFactory::createHandler().
     *
     * @param array<string, mixed> $options of coatcheck's handler
     */
    public static function sessionHandler(
        array $options,
        ?LoggerInterface $logger,
        ?RequestStack $requests,
        mixed $connection,
        mixed ...$more,
    ): \SessionHandlerInterface {
        return self::isCoatcheckDsn($connection)
            ? new CoatcheckSessionHandler(Client::connect($connection), $options, $logger, $requests)
            : SessionHandlerFactory::createHandler($connection, ...$more);
    }

    private static function isCoatcheckDsn(mixed $connection): bool
    {
        return is_string($connection) && str_starts_with($connection, 'coatcheck://');
    }
}
