<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Identity;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\Duration;
use Coatcheck\Client\ManagedSession;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\SessionLockState;
use Coatcheck\Client\SessionParams;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\Laravel\Session\SessionLog;

/**
 * Tracks a change of the session ID, from its generation until the new ID is written.
 *
 * migrate(false) leaves the old session unchanged, so the requests that wait for its lock cannot tell
 * that the holder has moved on. A short-lived marker tells them. It is an empty session in a namespace
 * of its own, because the daemon may refuse this Unix user values.
 *
 * @internal
 */
final class Regeneration
{
    private const MARKER_NAMESPACE = 'laravel-replaced-ids';

    /** @var list<ManagedSession> the sessions that were open when Laravel generated the ID */
    private array $predecessors = [];

    private bool $expectsNewId = false;

    /** @param float $waitSeconds the lock timeout, after which no waiter is left to tell */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly float $waitSeconds,
        private readonly SessionLog $log,
    ) {
    }

    /** @param list<ManagedSession> $predecessors */
    public function begin(array $predecessors): void
    {
        $this->predecessors = $predecessors;
        $this->expectsNewId = true;
    }

    /** True from the generation of a new ID until an unread ID is written. */
    public function expectsNewId(): bool
    {
        return $this->expectsNewId;
    }

    public function markWritten(): void
    {
        $this->expectsNewId = false;
    }

    /** Unlocks the IDs that migrate(false) has replaced, and lets their waiters know. */
    public function releasePredecessors(): void
    {
        foreach ($this->predecessors as $session) {
            if ($session->lockState() !== SessionLockState::Held) {
                continue;
            }
            try {
                $this->storeMarker($session->id);
            } catch (CoatcheckException $e) {
                $this->log->reportUnmarkedId($e); // the new session is stored, so the login must not fail
            }
            $session->release();
        }
        $this->predecessors = [];
    }

    /** @throws CoatcheckException if the request fails */
    public function wasReplaced(#[\SensitiveParameter] string $id): bool
    {
        return $this->client->sessionExists(SessionHandle::of($id), self::MARKER_NAMESPACE);
    }

    private function storeMarker(#[\SensitiveParameter] string $id): void
    {
        $marker = SessionParams::identify(SessionHandle::of($id), self::MARKER_NAMESPACE);
        $ttlMs = Duration::ttlToMs(max(1.0, $this->waitSeconds), 'lock_wait');
        $params = SessionParams::commit($marker, fencingToken: 0, ttlMs: $ttlMs, data: '', label: null, release: false);
        // As a successor, it is not the first that a full store evicts.
        $this->client->call('session.commit', $params + ['bookkeeping' => true, 'successor' => true]);
    }
}
