<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\Process;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;

/**
 * Sends requests over a PHP stream socket, without the extension.
 *
 * - Every read and write has a deadline. A timeout cancels only its own requests: the connection
 *   and its locks survive, and late responses are discarded by ID.
 * - A connection carries one batch at a time. Coroutines and signal handlers get further ones.
 * - After a disconnect, a batch is retried once if it is idempotent or was never sent.
 * - The clients of a web request share their connections, which close when it ends.
 */
final class StreamTransport implements VersionedTransportInterface
{
    private const PROTOCOL_VERSION = 1;
    private const CLIENT = 'coatcheck-client/0.3.0'; // the version is generated

    /** @var array<string, ConnectionPool> the pools of this web request, by socket */
    private static array $sharedPools = [];

    private readonly ConnectionPool $pool;

    public function __construct(private readonly ConnectOptions $options)
    {
        // A command may run for days, so there a connection closes with its client. A client that
        // fails fast must not inherit the way in which another one connects.
        $this->pool = Process::isCli() || $options->failsFast
            ? new ConnectionPool($options)
            : self::$sharedPools[$options->socket] ??= new ConnectionPool($options);
    }

    public function call(string $method, array $params = []): mixed
    {
        [$response] = $this->pool->execute([[$method, $params]], $this->options);
        if ($response instanceof CoatcheckException) {
            throw $response;
        }
        return $response;
    }

    public function pipeline(array $calls): array
    {
        if ($calls === []) {
            return [];
        }
        $requests = [];
        foreach ($calls as $call) {
            if (!is_array($call) || !is_string($call[0] ?? null) || !is_array($call[1] ?? [])) {
                throw new InvalidArgumentException('each pipeline entry must be [string $method, array $params]');
            }
            $requests[] = [$call[0], $call[1] ?? []];
        }
        return array_combine(array_keys($calls), $this->pool->execute($requests, $this->options));
    }

    public function minorVersion(): int
    {
        $version = $this->pool->findMinorVersion();
        if ($version === null) {
            $this->call('server.ping');
        }
        return $version ?? $this->pool->findMinorVersion() ?? 0;
    }

    public function socket(): string
    {
        return $this->options->socket;
    }

    /**
     * Releases the bound locks without waiting for the daemon.
     *
     * @internal
     */
    public function close(): void
    {
        $this->pool->close();
    }

    /**
     * @param array<string, mixed> $params additional parameters
     *
     * @internal
     */
    public static function encodeHello(int $id, array $params = []): string
    {
        return RequestBatch::encodeRequest($id, 'hello', $params + [
            'version' => self::PROTOCOL_VERSION,
            'client' => self::CLIENT,
            'pid' => Process::id(),
            'sapi' => PHP_SAPI,
        ]);
    }
}
