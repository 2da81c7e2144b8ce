<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Exception\ProtocolException;

/**
 * The result of openSession().
 */
final class OpenedSession
{
    /**
     * @param string $data empty when there is no record
     * @param bool $isFound true when there is a record
     * @param bool $isLocked true when this token holds the lock
     * @param int $fence the argument for commitSession()
     * @param float $waitedSeconds how long the daemon waited for the lock
     * @param array<string, mixed>|null $holder the other holder of the lock, if there is one: pid,
     *     sapi, script, held_ms, fence
     * @param string $label the label of the session, or empty
     * @param int $revision identifies this version of the data; 0 when there is no record
     * @param bool $isEnded true when a concurrent request has replaced or destroyed the session,
     *     which is then empty and cannot be written
     * @param bool $isReplaced true when the session exists, but the visitor has just got a new ID
     */
    private function __construct(
        public readonly string $data,
        public readonly bool $isFound,
        public readonly bool $isLocked,
        public readonly int $fence,
        public readonly float $waitedSeconds,
        public readonly ?array $holder,
        public readonly string $label,
        public readonly int $revision,
        public readonly bool $isEnded,
        public readonly bool $isReplaced,
    ) {
    }

    /** @internal */
    public static function from(mixed $answer, string $socket): self
    {
        if (
            !is_array($answer) || !is_bool($answer['locked'] ?? null) || !is_bool($answer['found'] ?? null)
            || !is_int($answer['fence'] ?? null) || !is_string($answer['data'] ?? null)
        ) {
            throw ProtocolException::because(
                "coatcheck at $socket: session.open: the answer lacks locked, found, fence or data"
            );
        }
        return new self(
            $answer['data'],
            $answer['found'],
            $answer['locked'],
            $answer['fence'],
            (int) ($answer['waited_ms'] ?? 0) / 1000,
            is_array($answer['holder'] ?? null) ? $answer['holder'] : null,
            is_string($answer['label'] ?? null) ? $answer['label'] : '',
            (int) ($answer['revision'] ?? 0),
            ($answer['ended'] ?? false) === true,
            ($answer['replaced'] ?? false) === true,
        );
    }
}
