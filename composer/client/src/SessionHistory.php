<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;

/**
 * Remembers the sessions that a process has most recently read outside a request, so that its writes
 * are conditional. A WebSocket server reads many sessions, and never says when it is done with one.
 *
 * @internal
 */
final class SessionHistory
{
    private const MAX_BYTES = 2 << 20;

    /** Approximates the memory of a session without its data. */
    private const OVERHEAD_BYTES = 1024;

    /** @var array<string, ManagedSession> by ID, least recently read first */
    private array $sessions = [];

    private bool $hasForgotten = false;

    public function __construct(private readonly SessionOptions $options)
    {
    }

    public function find(#[\SensitiveParameter] string $id): ?ManagedSession
    {
        return $this->sessions[$id] ?? null;
    }

    /** Returns the closest mode to the configured one that takes no lock. */
    public function lockingMode(): string
    {
        return $this->options->locking === SessionOptions::UNLOCKED ? SessionOptions::UNLOCKED : SessionOptions::MERGE;
    }

    /**
     * Reads the session without the lock, which the process might never release, and remembers it.
     *
     * @throws CoatcheckException if the request fails
     */
    public function read(ManagedSession $session): SessionOpenResult
    {
        try {
            $locking = $this->lockingMode();
            // The next write may come from a connection that read the session before a logout.
            $mayHaveReadBefore = $session->hasBase() || $this->hasForgotten;
            $opened = $mayHaveReadBefore ? $session->rereadUnlocked($locking) : $session->open($locking);
            if (!$opened->isFound) {
                $session->discardFencingToken();
            }
            return $opened;
        } finally {
            $this->remember($session);
        }
    }

    /** Adds a session, and forgets the oldest ones that no longer fit. */
    public function remember(ManagedSession $session): void
    {
        unset($this->sessions[$session->id]);
        $bytes = self::estimateBytes($session) + array_sum(array_map(self::estimateBytes(...), $this->sessions));
        while ($bytes > self::MAX_BYTES && $this->sessions !== []) {
            $oldestId = array_key_first($this->sessions);
            $bytes -= self::estimateBytes($this->sessions[$oldestId]);
            unset($this->sessions[$oldestId]);
            $this->hasForgotten = true;
        }
        $this->sessions[$session->id] = $session;
    }

    /** Reports whether a write to an ID that find() does not know might be based on a forgotten read. */
    public function rejectsUnknownIds(): bool
    {
        return $this->hasForgotten && $this->options->locking !== SessionOptions::UNLOCKED;
    }

    public static function createRejection(): RefusedException
    {
        return ExceptionFactory::create(
            RefusedException::class,
            'this process has read too many other sessions since this one; read it again before changing it',
            ['reason' => Reason::FORGOTTEN],
        );
    }

    private static function estimateBytes(ManagedSession $session): int
    {
        return strlen($session->data()) + self::OVERHEAD_BYTES;
    }
}
