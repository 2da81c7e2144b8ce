<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Testing\InMemoryTransport;
use Coatcheck\Client\Transport\ConnectionPool;
use Coatcheck\Client\Transport\ExtensionTransport;
use Coatcheck\Client\Transport\InvalidSocketTransport;
use Coatcheck\Client\Transport\StreamTransport;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\InvalidArgumentException;

/**
 * A client for the coatcheck daemon. It connects on the first request.
 *
 *     $client = Client::connect('/run/coatcheck/coatcheck.sock');
 *     $client->set('greeting', 'hello', ttlSeconds: 60);
 */
final class Client implements ClientInterface
{
    use KeyValueCommands;
    use LockCommands;
    use SessionCommands;

    public const DEFAULT_SOCKET = '/run/coatcheck/coatcheck.sock';

    /** @internal the daemon's limit on the number of keys in one request */
    public const MAX_KEYS = 16_384;

    public function __construct(private readonly TransportInterface $transport)
    {
        $this->extensionSocket = $transport instanceof ExtensionTransport ? $transport->socket() : null;
        $this->bucketName = '';
    }

    /**
     * Creates a client. It uses the extension if coatcheck.socket matches the DSN's socket, and PHP
     * streams otherwise.
     *
     * @param string|null $dsn a socket path or a unix:// or coatcheck:// URL, with options in the
     *     query; if null or empty, coatcheck.socket in php.ini
     * @param array<string, mixed> $options
     *     - transport: auto (default), extension or stream
     *     - connect_timeout: seconds, by default coatcheck.connect_timeout_ms or 1.0; stream only
     *     - timeout: seconds, by default coatcheck.timeout_ms or 5.0; stream only
     *
     * @throws InvalidArgumentException if the socket or an option is invalid
     */
    public static function connect(?string $dsn = null, array $options = []): self
    {
        $dsn = $dsn === null || $dsn === '' ? self::getDefaultSocket() : $dsn;
        // Any platform accepts a path of this length, and the extension has validated its own settings.
        $isPlainPath = str_starts_with($dsn, '/') && \strlen($dsn) < 100 && strpbrk($dsn, "?\0") === false;
        if ($isPlainPath && $options === [] && ExtensionTransport::supportsSocket($dsn)) {
            return new self(new ExtensionTransport($dsn));
        }
        if (explode('?', $dsn)[0] === 'coatcheck://memory') { // the constant would load the fake in production
            return new self(InMemoryTransport::shared());
        }
        if (IniSettings::isInvalidSocket($dsn)) {
            return new self(new InvalidSocketTransport($dsn));
        }
        $options = new ConnectOptions($dsn, $options);
        $useExtension = match ($options->transport) {
            'stream' => false,
            'extension' => true,
            default => ExtensionTransport::supportsSocket($options->socket),
        };
        return new self($useExtension ? new ExtensionTransport($options->socket) : new StreamTransport($options));
    }

    /** Returns the INI setting coatcheck.socket, or DEFAULT_SOCKET if it is not set. */
    public static function getDefaultSocket(): string
    {
        return IniSettings::get('socket') ?? self::DEFAULT_SOCKET;
    }

    /**
     * Ends one request or job of a long-running worker, for all clients of this process and for
     * both transports. Releases session locks and named locks, except worker-scoped and detached
     * ones, and those of other coroutines that are still running. Never throws.
     * Not needed under php-fpm.
     */
    public static function endRequest(): void
    {
        RequestContext::reset();
        ExtensionTransport::endRequest();
        ConnectionPool::endRequest();
        if (class_exists(InMemoryTransport::class, false)) {
            InMemoryTransport::endRequest();
        }
    }

    public function getTransport(): TransportInterface
    {
        return $this->transport;
    }

    public function bucket(string $name): KeyValueInterface
    {
        return new Bucket($this->transport, $name);
    }

    public function call(string $method, array $params = []): mixed
    {
        return $this->transport->call($method, $params);
    }

    public function pipeline(array $calls): array
    {
        return $this->transport->pipeline($calls);
    }

    public function ping(): bool
    {
        return $this->call('server.ping', []);
    }

    public function status(): array
    {
        return $this->call('server.status', []);
    }

    public function heldLocks(int $limit = 1000): array
    {
        return $this->call('server.locks', ['limit' => $limit]);
    }

    public function sessions(string $id = '', int $limit = 1000, string $label = ''): array
    {
        $filter = array_filter(['id' => $id, 'label' => $label], 'strlen');
        return $this->call('server.sessions', $filter + ['limit' => $limit]);
    }
}
