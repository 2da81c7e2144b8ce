<?php

declare(strict_types=1);

namespace Coatcheck\Client\Testing;

/**
 * An error as the daemon would send it. InMemoryTransport converts it to a public exception.
 *
 * @internal
 */
final class ErrorResponse extends \Exception
{
    /**
     * @param string $kind the protocol's error code
     * @param array<string, mixed> $details
     */
    public function __construct(public readonly string $kind, string $message, public readonly array $details = [])
    {
        parent::__construct($message);
    }

    public static function refused(string $reason): self
    {
        return new self('refused', "rejected ($reason)", ['reason' => $reason]);
    }

    public static function unsupported(string $feature = 'this method'): self
    {
        return new self('protocol', "the in-memory fake does not support $feature; test against a daemon");
    }
}
