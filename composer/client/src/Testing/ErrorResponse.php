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
    /** The daemon's default for limits.max_frame. */
    private const MAX_FRAME_BYTES = 16 * 1024 * 1024;

    /**
     * @param string $kind the protocol's error code
     * @param array<string, mixed> $details
     */
    public function __construct(public readonly string $kind, string $message, public readonly array $details = [])
    {
        parent::__construct($message);
    }

    /** @throws self if $size bytes do not fit in a frame */
    public static function checkSize(string $subject, int $size): void
    {
        $limit = self::MAX_FRAME_BYTES;
        if ($size > $limit) {
            throw new self('too_large', "$subject is $size bytes long; the limit is $limit", ['size' => $size, 'limit' => $limit]);
        }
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
