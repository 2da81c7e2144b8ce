<?php

declare(strict_types=1);

namespace Coatcheck\Symfony;

use Coatcheck\Client\Client;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\Testing\InMemoryTransport;
use Coatcheck\Symfony\Lock\CoatcheckStore;
use Coatcheck\Symfony\Lock\SemaphoreStore;
use Coatcheck\Symfony\Session\CoatcheckSessionHandler;
use Coatcheck\Symfony\Session\Firewalls;
use Coatcheck\Symfony\Session\SessionRegistry;
use Psr\Log\LoggerInterface;
use Symfony\Component\Cache\Adapter\AbstractAdapter;
use Symfony\Component\Cache\Marshaller\MarshallerInterface;
use Symfony\Component\HttpFoundation\RequestStack;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\SessionHandlerFactory;
use Symfony\Component\Lock;
use Symfony\Component\Semaphore;

/**
 * Creates services for coatcheck:// DSNs and clients, and delegates all other connections to
 * Symfony, with all their arguments. The choice is made at runtime, because a DSN may come from an
 * environment variable.
 *
 * @internal
 */
final class DsnServiceFactory
{
    public const MISSING_CACHE_BUCKET = 'Cache pools in coatcheck require "coatcheck.cache.bucket" or '
        . '"coatcheck.session.prefix". Set one to a name that is unique to this application, such as "shop". '
        . 'The name must not be empty.';

    public const MISSING_LOCK_BUCKET = 'Locks and semaphores in coatcheck require "coatcheck.lock.bucket" or '
        . '"coatcheck.session.prefix". Set one to a name that is unique to this application, such as "shop". '
        . 'The name, or "?bucket=" in a DSN, must not be empty.';

    /**
     * Checks a name that may come from an environment variable.
     *
     * @throws \InvalidArgumentException if there is none
     */
    public static function requireBucket(?string $bucket, string $error): string
    {
        if ($bucket === null || $bucket === '') {
            throw new \InvalidArgumentException($error);
        }
        return $bucket;
    }

    /** Replaces the DSN of another backend with the bundle's client. */
    public static function chooseLockConnection(#[\SensitiveParameter] mixed $dsn, ClientInterface $client): mixed
    {
        return self::isCoatcheckDsn($dsn) ? $dsn : $client;
    }

    /** Replaces the address in a coatcheck DSN if the bundle's DSN is that of the fake daemon. */
    public static function redirectToMemory(#[\SensitiveParameter] mixed $connection, ?string $bundleDsn): mixed
    {
        if ($bundleDsn !== InMemoryTransport::DSN || !self::isCoatcheckDsn($connection)) {
            return $connection;
        }
        return InMemoryTransport::DSN . (string) strstr($connection, '?');
    }

    /**
     * Wraps AbstractAdapter::createConnection().
     *
     * @throws \InvalidArgumentException if the DSN is invalid
     */
    public static function createCacheConnection(#[\SensitiveParameter] mixed $dsn, #[\SensitiveParameter] mixed ...$arguments): mixed
    {
        return self::createClient($dsn) ?? AbstractAdapter::createConnection($dsn, ...$arguments);
    }

    /**
     * Wraps the Lock component's StoreFactory::createStore().
     *
     * @throws \InvalidArgumentException if the DSN or an option is invalid, or there is no bucket
     *
     * @psalm-suppress TooManyArguments Symfony 8.2 takes $advisory
     */
    public static function createLockStore(
        float $initialTtl,
        ?float $maxWait,
        ?string $bucket,
        #[\SensitiveParameter] mixed $connection,
        mixed ...$arguments,
    ): Lock\PersistingStoreInterface {
        [$client, $bucket] = self::parseLockConnection($connection, $bucket);
        return $client === null
            ? Lock\Store\StoreFactory::createStore($connection, ...$arguments)
            : new CoatcheckStore($client, $initialTtl, $maxWait, $bucket);
    }

    /**
     * Wraps the Semaphore component's StoreFactory::createStore().
     *
     * @throws \InvalidArgumentException if the DSN is invalid, or there is no bucket
     *
     * @psalm-suppress TooManyArguments a later Symfony may take more
     */
    public static function createSemaphoreStore(
        ?string $bucket,
        #[\SensitiveParameter] mixed $connection,
        mixed ...$arguments,
    ): Semaphore\PersistingStoreInterface {
        [$client, $bucket] = self::parseLockConnection($connection, $bucket);
        // A lock and a semaphore of the same name are unrelated.
        return $client === null
            ? Semaphore\Store\StoreFactory::createStore($connection, ...$arguments)
            : new SemaphoreStore($client, "semaphores:$bucket");
    }

    /**
     * Wraps SessionHandlerFactory::createHandler(). As there, options in the DSN override the
     * factory's, and both override the bundle's.
     *
     * @param array<string, mixed> $options the bundle's options for CoatcheckSessionHandler
     * @param array<string, mixed> $factoryOptions
     *
     * @throws \InvalidArgumentException if the DSN or an option is invalid
     *
     * @psalm-suppress TooManyArguments Symfony 5.4 ignores the factory options, which later versions take
     */
    public static function createSessionHandler(
        array $options,
        ?LoggerInterface $logger,
        ?RequestStack $requests,
        ?MarshallerInterface $marshaller,
        #[\SensitiveParameter] mixed $connection,
        #[\SensitiveParameter] array $factoryOptions = [],
        mixed ...$arguments,
    ): \SessionHandlerInterface {
        [$client, $overrides] = self::parseSessionConnection($connection, $factoryOptions);
        return $client === null
            ? SessionHandlerFactory::createHandler($connection, $factoryOptions, ...$arguments)
            : new CoatcheckSessionHandler($client, $overrides + $options, $logger, $requests, marshaller: $marshaller);
    }

    /**
     * Creates the registry for the handler that createSessionHandler() creates.
     *
     * @param string|null $prefix the bundle's session prefix
     * @param array<string, mixed> $factoryOptions
     *
     * @throws \InvalidArgumentException if the DSN is invalid or is not coatcheck's, or there is no prefix
     */
    public static function createSessionRegistry(
        ?string $prefix,
        ?RequestStack $requests,
        string $labelKey,
        Firewalls $firewalls,
        #[\SensitiveParameter] mixed $connection,
        array $factoryOptions = [],
    ): SessionRegistry {
        [$client, $overrides] = self::parseSessionConnection($connection, $factoryOptions);
        $prefix = $overrides['prefix'] ?? $prefix;
        if ($client === null || $prefix === null) {
            throw new \InvalidArgumentException('SessionRegistry requires "framework.session.handler_id" to be a '
                . 'coatcheck:// DSN, and a prefix in that DSN or in "coatcheck.session.prefix".');
        }
        return new SessionRegistry($client, (string) $prefix, $requests, (string) ($overrides['label_key'] ?? $labelKey), $firewalls);
    }

    public static function isCoatcheckDsn(mixed $connection): bool
    {
        return is_string($connection) && str_starts_with($connection, 'coatcheck://');
    }

    /** @return array{string, array<string, mixed>} the address and the query parameters */
    public static function splitDsn(#[\SensitiveParameter] string $dsn): array
    {
        [$address, $queryString] = explode('?', $dsn, 2) + [1 => ''];
        parse_str($queryString, $query);
        return [$address, $query];
    }

    /**
     * @param array<string, mixed> $factoryOptions
     *
     * @return array{ClientInterface|null, array<string, mixed>} the client, or null for another
     *     backend, and the session options
     */
    private static function parseSessionConnection(#[\SensitiveParameter] mixed $connection, array $factoryOptions): array
    {
        $query = [];
        if (self::isCoatcheckDsn($connection)) {
            [$address, $query] = self::splitDsn($connection);
            $connection = Client::connect($address, array_diff_key($query, SessionOptions::DEFAULTS));
        }
        return [self::createClient($connection), array_intersect_key($query + $factoryOptions, SessionOptions::DEFAULTS)];
    }

    /**
     * The bucket in a DSN takes the place of a Redis database, so it overrides the bundle's.
     *
     * @return array{ClientInterface, string}|array{null, string|null} the client, or null for another
     *     backend, and the bucket
     */
    private static function parseLockConnection(#[\SensitiveParameter] mixed $connection, ?string $bucket): array
    {
        if (self::isCoatcheckDsn($connection)) {
            [$address, $query] = self::splitDsn($connection);
            $bucket = $query['bucket'] ?? $bucket;
            unset($query['bucket']);
            $connection = Client::connect($address, $query);
        }
        $client = self::createClient($connection);
        return [$client, $client === null ? $bucket : self::requireBucket($bucket, self::MISSING_LOCK_BUCKET)];
    }

    /** Returns null if the connection belongs to another backend. */
    private static function createClient(#[\SensitiveParameter] mixed $connection): ?ClientInterface
    {
        if (self::isCoatcheckDsn($connection)) {
            return Client::connect($connection);
        }
        return $connection instanceof ClientInterface ? $connection : null;
    }
}
