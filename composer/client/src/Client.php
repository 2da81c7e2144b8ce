<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Exception\InvalidArgumentException;
use Coatcheck\Client\Exception\RequestFailed;
use Coatcheck\Client\Transport\ExtensionTransport;
use Coatcheck\Client\Transport\StreamTransport;
use Coatcheck\Client\Transport\Transport;

/**
 * The typed API of the daemon: values (the methods of Values, in the default bucket), locks and
 * sessions.
 *
 *     $client = Client::connect('/run/coatcheck/coatcheck.sock');
 *     $client->set('greeting', 'hello', ttlSeconds: 60);
 *
 * The client connects at the first request. A failure is a RequestFailed, with a class for each
 * kind of failure. Each class also extends the Coatcheck\Exception that the extension's functions
 * throw.
 */
final class Client
{
    use Values;
    use Locks;
    use Sessions;

    public const DEFAULT_SOCKET = '/run/coatcheck/coatcheck.sock';

    public function __construct(public readonly Transport $transport)
    {
    }

    /**
     * Returns a client for the daemon at a socket. It uses the extension if that is loaded and its
     * setting coatcheck.socket is this socket. Otherwise it uses a stream socket.
     *
     * @param string $dsn a path, or unix:// or coatcheck:// and a path; options can follow as a
     *     query
     * @param array<string, mixed> $options
     *     - transport: auto (default), extension or stream
     *     - connect_timeout: seconds, 1.0; stream only, the extension has
     *       coatcheck.connect_timeout_ms
     *     - timeout: seconds, 5.0; stream only, the extension has coatcheck.timeout_ms
     *     - persistent: keep the connection for later requests of the process, true; stream only,
     *       and no effect on the command line
     *     - codec: auto (default: ext-msgpack if it is loaded) or plain; stream only
     *
     * @throws InvalidArgumentException when the socket or an option is invalid
     */
    public static function connect(string $dsn = self::DEFAULT_SOCKET, array $options = []): self
    {
        $options = new ConnectOptions($dsn, $options);
        $useExtension = match ($options->transport) {
            'stream' => false,
            'extension' => true,
            default => ExtensionTransport::serves($options->socket),
        };
        return new self($useExtension ? new ExtensionTransport($options->socket) : new StreamTransport($options));
    }

    /**
     * Ends one request or job of a long-running worker, for all clients of this process and for
     * both transports. Releases session locks and named locks, except worker-scoped and detached
     * ones, and returns the gate ticket. Never throws. Not needed under php-fpm.
     */
    public static function endRequest(): void
    {
        ExtensionTransport::endRequest();
        StreamTransport::endRequest();
        Gate::release();
    }

    /** Returns the values of another bucket. */
    public function bucket(string $name): Bucket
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

    /** @throws RequestFailed when the daemon does not answer */
    public function ping(): void
    {
        $this->call('server.ping', []);
    }

    /**
     * @return array<string, mixed> version, uptime_ms, connections, sessions, locks, memory, ...
     */
    public function status(): array
    {
        return $this->call('server.status', []);
    }

    /**
     * Returns all held locks of this tenant, including those of sessions. The name of a session
     * lock is the handle of the session.
     *
     * @return list<array<string, mixed>>
     */
    public function heldLocks(int $limit = 1000): array
    {
        return $this->call('server.locks', ['limit' => $limit]);
    }

    /**
     * Returns the sessions of this tenant, optionally filtered by full ID or by label. Each row
     * identifies its session by handle.
     *
     * @return list<array<string, mixed>>
     */
    public function sessions(string $id = '', int $limit = 1000, string $label = ''): array
    {
        $filter = array_filter(['id' => $id, 'label' => $label], 'strlen');
        return $this->call('server.sessions', $filter + ['limit' => $limit]);
    }
}
