<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\ConnectOptions;
use Coatcheck\InvalidArgumentException;

/**
 * Sends requests through the extension, which manages the connection, timeouts, forks and the
 * release of bound locks. It keeps its socket even if coatcheck.socket changes later.
 *
 * The extension cannot yield to other coroutines, so their requests use the stream transport.
 */
final class ExtensionTransport implements VersionedTransportInterface
{
    /** @var array<string, StreamTransport> by socket; like the extension's, they outlive their clients */
    private static array $coroutineTransports = [];

    /** @throws InvalidArgumentException if the extension is not loaded or uses another socket */
    public function __construct(private readonly string $socket)
    {
        if (!self::supportsSocket($socket)) {
            throw new InvalidArgumentException(extension_loaded('coatcheck')
                ? 'the extension\'s socket is ' . self::configuredSocket() . " (coatcheck.socket), not $socket"
                : 'the coatcheck extension is not loaded');
        }
    }

    /** Reports whether the extension is loaded and configured for this socket. */
    public static function supportsSocket(string $socket): bool
    {
        return extension_loaded('coatcheck') && self::configuredSocket() === $socket;
    }

    /** Releases the request-scoped locks on all of the extension's connections. */
    public static function endRequest(): void
    {
        if (extension_loaded('coatcheck') && !Coroutine::isRunning()) {
            coatcheck_end_request();
        }
    }

    public function call(string $method, array $params = []): mixed
    {
        if (Coroutine::isRunning()) {
            return $this->getCoroutineTransport()->call($method, $params);
        }
        try {
            return coatcheck_call($method, $params, null, $this->socket);
        } catch (\ValueError $error) {
            throw new InvalidArgumentException("$method: {$error->getMessage()}", 0, $error);
        }
    }

    public function pipeline(array $calls): array
    {
        if (Coroutine::isRunning()) {
            return $this->getCoroutineTransport()->pipeline($calls);
        }
        try {
            return coatcheck_pipeline($calls, $this->socket);
        } catch (\ValueError | \TypeError $error) {
            throw new InvalidArgumentException($error->getMessage(), 0, $error);
        }
    }

    public function minorVersion(): int
    {
        if (Coroutine::isRunning()) {
            return $this->getCoroutineTransport()->minorVersion();
        }
        return coatcheck_minor_version($this->socket);
    }

    public function socket(): string
    {
        return $this->socket;
    }

    private function getCoroutineTransport(): StreamTransport
    {
        return self::$coroutineTransports[$this->socket] ??= new StreamTransport(new ConnectOptions($this->socket));
    }

    private static function configuredSocket(): string
    {
        $socket = (string) ini_get('coatcheck.socket');
        return strncasecmp($socket, 'unix://', 7) === 0 ? substr($socket, 7) : $socket;
    }
}
