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
        'superseded' => 'refused as superseded: the lease of this request ran out and the lock was granted to another '
            . 'request since; nothing was overwritten',
        'destroyed' => 'refused as destroyed: another request destroyed the session after this one had read it; it '
            . 'stays destroyed',
        'conflict' => 'refused as a conflict: another request changed the session after this one had read it; '
            . 'nothing was overwritten',
        'token_expired' => 'refused as forgotten: the lock of this request ended so long ago that the daemon cannot know '
            . 'whether another request got it; nothing was overwritten',
    ];

    private const CONSEQUENCES = [
        'fail' => 'the session is not started (lock_failure=fail)',
        'readonly' => 'this request continues without the lock and its changes will be dropped '
            . '(lock_failure=readonly)',
        'unlocked' => 'this request continues without the lock, and can write only if the session stays unchanged '
            . '(lock_failure=unlocked)',
    ];

    public static function raise(string $warning): void
    {
        trigger_error($warning, E_USER_WARNING);
    }

    public static function session(string $socket, string $id, string $what, string $why): void
    {
        self::raise("coatcheck at $socket: session " . SessionHandle::of($id) . " $what: $why");
    }

    /** Warns that a step failed. Without an answer the outcome is unknown. */
    public static function failed(string $socket, string $id, string $step, RequestFailed $failure): void
    {
        $isUnknown = $failure->outcomeIsUnknown()
            && ($failure instanceof ConnectionException || $failure instanceof TimeoutException
                || $failure instanceof RefusedException);
        $what = $isUnknown ? "is perhaps not $step (the outcome is unknown)" : "is not $step";
        $refusal = $failure instanceof RefusedException ? self::REFUSALS[$failure->reason()] ?? null : null;
        if ($isUnknown && $failure->reason() === 'superseded') {
            $refusal = 'the connection broke during the write, and another request has locked the session since';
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
        $who = $holder === null ? 'another request holds the lock' : sprintf(
            'pid %d (%s, %s) has held the lock for %.1f s',
            $holder['pid'] ?? 0,
            ($holder['sapi'] ?? '') ?: 'unknown SAPI',
            ($holder['script'] ?? '') ?: 'unknown script',
            ($holder['held_ms'] ?? 0) / 1000,
        );
        $waited = sprintf('is busy after %.1f s of waiting', $waitedSeconds);
        self::session($socket, $id, $waited, "$who; " . self::CONSEQUENCES[$lockFailure]);
    }

    public static function notRead(string $socket, string $id, RequestFailed $failure): void
    {
        if ($failure instanceof BusyException) {
            self::busy($socket, $id, $failure->waitedSeconds(), $failure->holder(), 'fail');
        } else {
            self::session($socket, $id, 'is not read', self::cause($socket, $failure));
        }
    }
}
