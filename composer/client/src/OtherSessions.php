<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\BusyException;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;

/**
 * The sessions that a process uses apart from its request's own: another visitor's, or any in a command.
 *
 * They are never locked, because two pages that read each other's session would deadlock, and a WebSocket
 * server never says when it is done with one. Instead the latest reads are remembered, so that writes are
 * conditional.
 *
 * @internal
 */
final class OtherSessions
{
    private const MAX_BYTES = 2 << 20;

    /** Approximates the memory of a session without its data. */
    private const OVERHEAD_BYTES = 1024;

    /** @var array<string, ManagedSession> by ID, least recently read first */
    private array $sessions = [];

    /** @var array<string, ManagedSession> by ID, those that no longer fit, without their data */
    private array $overflow = [];

    private bool $hasForgotten = false;

    /** @param bool $endsWithRequest whether the object is dropped so soon that it need not forget any read */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly SessionOptions $options,
        private readonly bool $endsWithRequest = false,
    ) {
    }

    public function find(#[\SensitiveParameter] string $id): ?ManagedSession
    {
        return $this->sessions[$id] ?? $this->overflow[$id] ?? null;
    }

    /** Returns the closest mode to the configured one that takes no lock. */
    public function lockingMode(): string
    {
        return $this->options->locking === SessionOptions::UNLOCKED ? SessionOptions::UNLOCKED : SessionOptions::MERGE;
    }

    /**
     * Reads and remembers a session. The next write may come from a connection that has read it earlier,
     * so a logout since then holds.
     *
     * @throws CoatcheckException if the request fails
     */
    public function read(ManagedSession $session): SessionOpenResult
    {
        try {
            $locking = $this->lockingMode();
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

    /**
     * Like read(), but the next write depends on this read alone, so it can use a destroyed ID again.
     *
     * @throws CoatcheckException if the request fails
     */
    public function readAfresh(ManagedSession $session): SessionOpenResult
    {
        try {
            return $session->open($this->lockingMode());
        } finally {
            $this->remember($session);
        }
    }

    /**
     * Lets a page wait for the visitor's running requests, which would otherwise overwrite its write of $data.
     *
     * @throws BusyException if the wait times out, unless lock_failure is "unlocked"
     * @throws CoatcheckException if the request fails
     */
    public function awaitTurn(ManagedSession $session, string $data): void
    {
        $options = $this->options;
        $isLocking = in_array($options->locking, [SessionOptions::LOCK, SessionOptions::LOCK_WRITERS], true);
        $isTouch = $session->hasBase() && $session->isUnchanged($data);
        if ($isLocking && !$isTouch) {
            $policy = $options->lockFailure === 'unlocked' ? 'unlocked' : 'fail';
            $this->client->openSession($session->id, waitSeconds: $options->waitSeconds, policy: $policy, prefix: $options->prefix, readOnly: true);
        }
    }

    /** Adds a session, and forgets the oldest ones that no longer fit. */
    public function remember(ManagedSession $session): void
    {
        $this->forget($session->id);
        $bytes = self::estimateBytes($session) + array_sum(array_map(self::estimateBytes(...), $this->sessions));
        while ($bytes > self::MAX_BYTES && $this->sessions !== []) {
            $oldest = $this->sessions[array_key_first($this->sessions)];
            $bytes -= self::estimateBytes($oldest);
            unset($this->sessions[$oldest->id]);
            if ($this->endsWithRequest) {
                $oldest->discardData();
                $this->overflow[$oldest->id] = $oldest;
            } else {
                $this->hasForgotten = true;
            }
        }
        $this->sessions[$session->id] = $session;
    }

    public function forget(#[\SensitiveParameter] string $id): void
    {
        unset($this->sessions[$id], $this->overflow[$id]);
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
