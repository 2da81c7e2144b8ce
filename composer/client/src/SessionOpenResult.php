<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\ProtocolException;

/**
 * The result of openSession().
 */
final class SessionOpenResult
{
    /**
     * @param string $data empty if the session does not exist
     * @param bool $isFound whether the session exists
     * @param bool $isLocked whether the lock was acquired
     * @param int $fencingToken must be passed to commitSession()
     * @param float $waitedSeconds the time spent waiting for the lock
     * @param array<string, mixed>|null $holder the competing lock holder, if any: pid, sapi,
     *     script, held_ms, fencing_token
     * @param string $label empty if the session has no label
     * @param int $revision the version of the data; 0 if the session does not exist
     * @param bool $isEnded whether a concurrent request replaced or destroyed the session, which is
     *     then empty and read-only
     * @param bool $isReplaced whether the session still exists but its ID was just regenerated
     */
    public function __construct(
        public readonly string $data,
        public readonly bool $isFound,
        public readonly bool $isLocked,
        public readonly int $fencingToken,
        public readonly float $waitedSeconds,
        public readonly ?array $holder,
        public readonly string $label,
        public readonly int $revision,
        public readonly bool $isEnded,
        public readonly bool $isReplaced,
    ) {
    }

    /**
     * @throws ProtocolException if a required field is missing
     *
     * @internal
     */
    public static function fromResponse(mixed $response, string $socket): self
    {
        if (
            !is_array($response) || !is_bool($response['locked'] ?? null) || !is_bool($response['found'] ?? null)
            || !is_int($response['fencing_token'] ?? null) || !is_string($response['data'] ?? null)
        ) {
            throw new ProtocolException(
                "coatcheck at $socket: session.open: the response is missing locked, found, fencing_token or data"
            );
        }
        return new self(
            $response['data'],
            $response['found'],
            $response['locked'],
            $response['fencing_token'],
            (int) ($response['waited_ms'] ?? 0) / 1000,
            is_array($response['holder'] ?? null) ? $response['holder'] : null,
            is_string($response['label'] ?? null) ? $response['label'] : '',
            (int) ($response['revision'] ?? 0),
            ($response['ended'] ?? false) === true,
            ($response['replaced'] ?? false) === true,
        );
    }
}
