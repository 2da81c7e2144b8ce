<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\ManagedSession;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\Reason;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\Laravel\Session\Conflict\Resolution;
use Coatcheck\RefusedException;
use Psr\Log\LoggerInterface;

/**
 * Logs what went wrong with a request's sessions, and remembers why one was not saved.
 *
 * @internal
 */
final class SessionLog
{
    private ?string $lastError = null;

    /** @param LoggerInterface|\Closure(): LoggerInterface $logger most requests log nothing, and need not load it */
    public function __construct(private readonly LoggerInterface|\Closure $logger, private readonly ?Stage $stage)
    {
    }

    public function lastError(): ?string
    {
        return $this->lastError;
    }

    public function clear(): void
    {
        $this->lastError = null;
    }

    /** @return bool whether the write counts as a success regardless, as it can in a migration */
    public function reportRejection(#[\SensitiveParameter] string $id, RefusedException $e): bool
    {
        if ($this->stage?->toleratesRejection($e->getReason())) {
            return true;
        }
        $this->lastError = ManagedSession::errorCode($e);
        $this->logger()->error('coatcheck: Failed to write session: ' . $e->getMessage(), [
            'session' => SessionHandle::of($id),
            'reason' => $e->getReason(),
        ]);
        return false;
    }

    public function reportLostKeys(#[\SensitiveParameter] string $id, Resolution $resolution): void
    {
        if ($resolution->discardsOurs) {
            $this->lastError = Reason::CONFLICT;
        }
        $this->logger()->warning(
            'coatcheck: Discarded the session changes of one of two overlapping requests, because they could not be combined. '
                . 'Add ->block() to their routes, or list the keys on which nothing depends in coatcheck.session.merge_keys',
            ['session' => SessionHandle::of($id), 'keys' => $resolution->lostKeys],
        );
    }

    public function reportLockTimeout(ManagedSession $session, string $consequence): void
    {
        $this->logger()->warning("coatcheck: Timed out waiting for the session lock; continuing $consequence", [
            'session' => SessionHandle::of($session->id),
            'waited_s' => $session->opened()?->waitedSeconds,
            'holder' => $session->opened()?->holder,
        ]);
    }

    public function reportUnmarkedId(CoatcheckException $e): void
    {
        $this->logger()->warning('coatcheck: Failed to mark the previous session ID as replaced: ' . $e->getMessage());
    }

    public function reportUnpersisted(CoatcheckException $e): void
    {
        $this->lastError = ManagedSession::errorCode($e);
        $this->logger()->error('coatcheck: The end or the new ID of a session may not survive a restart: ' . $e->getMessage());
    }

    private function logger(): LoggerInterface
    {
        return $this->logger instanceof \Closure ? ($this->logger)() : $this->logger;
    }
}
