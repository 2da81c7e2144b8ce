<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

/**
 * An I/O or framing error. StreamTransport either retries or converts it to a public exception.
 *
 * @internal
 */
final class TransportException extends \RuntimeException
{
    public const CLOSED = 1;
    public const TIMED_OUT = 2;
    public const MALFORMED = 3;
    public const OVERSIZED = 4;

    private function __construct(public readonly int $kind, string $message)
    {
        parent::__construct($message);
    }

    public static function closed(): self
    {
        return new self(self::CLOSED, 'the daemon closed the connection before responding');
    }

    public static function timedOut(bool $isEstablished = true): self
    {
        // Redis never answers the handshake, and its unix:// address is a valid session.save_path.
        $alternative = $isEstablished ? '' : ', or this is the socket of another server, such as Redis';
        return new self(self::TIMED_OUT, "no response within the timeout; the daemon is hung or overloaded$alternative");
    }

    public static function oversized(string $message): self
    {
        return new self(self::OVERSIZED, "failed to decode the response: $message");
    }

    public static function malformed(string $message): self
    {
        return new self(self::MALFORMED, "$message; check that the socket belongs to a coatcheck daemon");
    }
}
