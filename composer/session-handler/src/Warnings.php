<?php

declare(strict_types=1);

namespace Coatcheck\Session;

use Coatcheck\Client\Exception\BusyException;
use Coatcheck\Client\Exception\ConnectionException;
use Coatcheck\Client\Exception\RefusedException;
use Coatcheck\Client\Exception\RequestFailed;
use Coatcheck\Client\Exception\TimeoutException;
use Coatcheck\Client\SessionHandle;

/**
 * The warnings of the session handler. Each has the cause and what happens to the session, in the
 * same words as the extension's. A session ID is a credential, so a warning has its handle.
 *
 * @internal
 */
final class Warnings
{
    private const REFUSALS = [
        'superseded' => 'rejected (superseded): the lease expired and the lock was granted to another request',
        'destroyed' => 'rejected (destroyed): a concurrent request destroyed the session',
        'conflict' => 'rejected (conflict): a concurrent request modified the session',
        'token_expired' => 'rejected: the lock expired too long ago to verify its fencing token',
    ];

    private const CONSEQUENCES = [
        'fail' => 'the session was not started (lock_failure=fail)',
        'readonly' => 'continuing read-only; changes will be discarded '
            . '(lock_failure=readonly)',
        'unlocked' => 'continuing without the lock; the write will fail on conflict '
            . '(lock_failure=unlocked)',
    ];

    public static function raise(string $warning): void
    {
        trigger_error($warning, E_USER_WARNING);
    }

    public static function session(string $socket, string $id, string $what, string $why): void
    {
        self::raise("coatcheck at $socket: $what session " . SessionHandle::of($id) . ": $why");
    }

    /** Warns that a step failed. Without an answer the outcome is unknown. */
    public static function failed(string $socket, string $id, string $step, RequestFailed $failure): void
    {
        $isUnknown = $failure->outcomeIsUnknown()
            && ($failure instanceof ConnectionException || $failure instanceof TimeoutException
                || $failure instanceof RefusedException);
        $what = $isUnknown ? "outcome unknown after attempting to $step" : "failed to $step";
        $refusal = $failure instanceof RefusedException ? self::REFUSALS[$failure->reason()] ?? null : null;
        if ($isUnknown && $failure->reason() === 'superseded') {
            $refusal = 'connection lost during the write; another request has since locked the session';
        }
        self::session($socket, $id, $what, $refusal ?? self::cause($socket, $failure));
    }

    /** Returns the cause of a failure without the socket, because the warning already names it. */
    public static function cause(string $socket, RequestFailed $failure): string
    {
        $prefix = "coatcheck at $socket: ";
        $message = $failure->getMessage();
        return str_starts_with($message, $prefix) ? substr($message, strlen($prefix)) : $message;
    }

    /**
     * @param array<string, mixed>|null $holder
     */
    public static function busy(
        string $socket,
        string $id,
        float $waitedSeconds,
        ?array $holder,
        string $lockFailure,
    ): void {
        $who = $holder === null ? 'other requests are ahead in the lock queue' : sprintf(
            'pid %d (%s, %s) has held the lock for %.1f s',
            $holder['pid'] ?? 0,
            ($holder['sapi'] ?? '') ?: 'unknown SAPI',
            ($holder['script'] ?? '') ?: 'unknown script',
            ($holder['held_ms'] ?? 0) / 1000,
        );
        $waited = sprintf('timed out after %.1f s waiting for', $waitedSeconds);
        self::session($socket, $id, $waited, "$who; " . self::CONSEQUENCES[$lockFailure]);
    }

    public static function notRead(string $socket, string $id, RequestFailed $failure): void
    {
        if ($failure instanceof BusyException) {
            self::busy($socket, $id, $failure->waitedSeconds(), $failure->holder(), 'fail');
        } else {
            self::session($socket, $id, 'failed to read', self::cause($socket, $failure));
        }
    }
}
