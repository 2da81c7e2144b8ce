<?php

declare(strict_types=1);

namespace Coatcheck\Session;

use Coatcheck\BusyException;
use Coatcheck\Client\LockHolder;
use Coatcheck\Client\Process;
use Coatcheck\Client\Reason;
use Coatcheck\Client\RequestContext;
use Coatcheck\Client\SessionHandle;
use Coatcheck\ConnectionException;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;
use Coatcheck\TimeoutException;

/**
 * Raises the same warnings as the extension. Sessions are identified by handle, because a session
 * ID is a credential.
 *
 * @internal
 */
final class Warnings
{
    private const REJECTIONS = [
        Reason::SUPERSEDED => 'rejected (superseded): the lease expired and the lock was granted to another request',
        Reason::DESTROYED => 'rejected (destroyed): a concurrent request destroyed the session',
        Reason::CONFLICT => 'rejected (conflict): a concurrent request modified the session',
        Reason::TOKEN_EXPIRED => 'rejected: the lock expired too long ago to verify its fencing token',
    ];

    private const CONSEQUENCES = [
        'fail' => 'the session was not started (lock_failure=fail)',
        'readonly' => 'continuing read-only; changes will be discarded (lock_failure=readonly)',
        'unlocked' => 'continuing without the lock; the write will fail on conflict (lock_failure=unlocked)',
    ];

    public static function raise(string $warning): void
    {
        trigger_error($warning, E_USER_WARNING);
    }

    public static function raiseForSession(string $socket, string $id, string $summary, string $cause): void
    {
        self::raise(self::format($socket, $id, $summary, $cause));
    }

    /** Warns that an operation failed, or that its outcome is unknown. */
    public static function raiseFailure(string $socket, string $id, string $action, CoatcheckException $exception): void
    {
        $isUnknown = $exception->isOutcomeUnknown()
            && ($exception instanceof ConnectionException || $exception instanceof TimeoutException
                || $exception instanceof RefusedException);
        $summary = $isUnknown ? "outcome unknown after attempting to $action" : "failed to $action";
        $rejection = $exception instanceof RefusedException ? self::REJECTIONS[$exception->getReason()] ?? null : null;
        if ($isUnknown && $exception->getReason() === Reason::SUPERSEDED) {
            $rejection = 'connection lost during the write; another request has since locked the session';
        }
        self::raiseForSession($socket, $id, $summary, $rejection ?? self::describeCause($socket, $exception));
    }

    /** Returns the cause of a failure without the socket, because the warning already names it. */
    public static function describeCause(string $socket, CoatcheckException $exception): string
    {
        $prefix = "coatcheck at $socket: ";
        $message = $exception->getMessage();
        return str_starts_with($message, $prefix) ? substr($message, strlen($prefix)) : $message;
    }

    /**
     * A request that continues has lost nothing yet, so its warning bypasses the error handler, which
     * may throw.
     *
     * @param array<string, mixed>|null $holder
     */
    public static function reportLockTimeout(
        string $socket,
        string $id,
        float $waitedSeconds,
        ?array $holder,
        string $lockFailure,
    ): void {
        $holderDescription = LockHolder::describe($holder);
        $waited = sprintf('timed out after %.1f s waiting for', $waitedSeconds);
        $warning = self::format($socket, $id, $waited, "$holderDescription; " . self::CONSEQUENCES[$lockFailure]);
        if ($lockFailure === 'fail') {
            self::raise($warning);
        } elseif (RequestContext::claimLogLine('lock timeout')) {
            Process::logError($warning);
        }
    }

    public static function raiseReadFailure(string $socket, string $id, CoatcheckException $exception): void
    {
        if ($exception instanceof BusyException) {
            $details = $exception->getDetails();
            self::reportLockTimeout($socket, $id, ($details['waited_ms'] ?? 0) / 1000, $details['holder'] ?? null, 'fail');
        } else {
            self::raiseForSession($socket, $id, 'failed to read', self::describeCause($socket, $exception));
        }
    }

    private static function format(string $socket, string $id, string $summary, string $cause): string
    {
        return "coatcheck at $socket: $summary session " . SessionHandle::of($id) . ": $cause";
    }
}
