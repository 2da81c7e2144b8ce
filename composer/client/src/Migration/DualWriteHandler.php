<?php

declare(strict_types=1);

namespace Coatcheck\Client\Migration;

use Coatcheck\Client\ManagedSessionHandlerInterface;
use Coatcheck\Client\SavePath;
use Coatcheck\Client\SessionLockState;
use Coatcheck\Client\SessionParams;
use Coatcheck\Client\SessionWrite;
use Coatcheck\InvalidArgumentException;
use Coatcheck\RefusedException;

/**
 * Writes sessions to a site's old store and to coatcheck, and serves them from the stage's primary.
 * The extension's coatcheck_migration follows the same rules for PHP's built-in handlers.
 *
 * - Every stage reads coatcheck first and writes it last. Its lock therefore covers the reads and
 *   writes of the old store, and hosts in different stages exclude each other, except in a trial.
 * - The primary's results, warnings and exceptions reach the application unchanged. The secondary's
 *   never do; see StoreGuard.
 * - A session that was ended in coatcheck is destroyed in the old store when a request reads it.
 * - A store that could not be read is not written, but a logout is still attempted there.
 * - A request that waited while the session was destroyed has coatcheck's temporary copy. It leaves
 *   the old store alone, where it would find no session, or write the destroyed one back. Only its
 *   logout goes there too, because the holder may have restarted the session.
 *
 * @internal
 */
class DualWriteHandler implements \SessionHandlerInterface, \SessionIdInterface, \SessionUpdateTimestampHandlerInterface
{
    private const MAX_DESTROY_ATTEMPTS = 3;

    private readonly StoreGuard $oldStoreGuard;
    private readonly StoreGuard $coatcheckGuard;

    /** Laravel calls neither open() nor close(). */
    private bool $isOpen = false;

    /** PHP makes no further calls to a handler that has failed to open. */
    private bool $hasOldStoreFailedToOpen = false;

    /** The request's session, from its read until it is written or destroyed. */
    private ?StoredVersions $current = null;

    /** The result of validateId(), until read() consumes it. */
    private StoredVersions|\Throwable|null $prefetched = null;

    /**
     * @param bool $isSavePathAddress whether session.save_path names the old store's server. Otherwise
     *     a directory in it selects coatcheck's namespace, as it will after the migration
     *
     * @throws InvalidArgumentException if the old handler already uses coatcheck
     */
    public function __construct(
        private readonly Stage $stage,
        protected readonly \SessionHandlerInterface $old,
        private readonly ManagedSessionHandlerInterface $coatcheck,
        private readonly bool $isSavePathAddress = false,
    ) {
        if ($old instanceof ManagedSessionHandlerInterface || $old instanceof self) {
            throw self::createSelfMigrationError();
        }
        $this->oldStoreGuard = new StoreGuard($stage, 'the old store');
        $this->coatcheckGuard = new StoreGuard($stage, 'coatcheck');
    }

    public static function createSelfMigrationError(): InvalidArgumentException
    {
        return new InvalidArgumentException('cannot migrate sessions from coatcheck to itself; select the old store, '
            . 'such as Redis, memcached, files or a database, or remove the migration stage');
    }

    public function open(string $path, string $name): bool
    {
        if ($this->isOpen) {
            $this->close(); // PHP does not in session_reset(), nor while an exception is pending
        }
        $this->isOpen = true;
        $this->hasOldStoreFailedToOpen = false;
        $isDirectory = !$this->isSavePathAddress && !SavePath::isSocket($path) && SavePath::resolveDirectory($path) !== null;
        $coatcheckResult = $this->callCoatcheck('open', '', fn () => $this->coatcheck->open($isDirectory ? $path : '', $name));
        $oldResult = $this->callOldStore('open', '', fn () => $this->old->open($path, $name));
        $this->hasOldStoreFailedToOpen = $oldResult === false;
        return $this->selectPrimary($oldResult, $coatcheckResult) !== false;
    }

    public function close(): bool
    {
        $this->isOpen = false;
        $this->current = null;
        $this->prefetched = null;
        try {
            $oldResult = $this->callOldStore('close', '', $this->old->close(...));
        } finally {
            $coatcheckResult = $this->callCoatcheck('close', '', $this->coatcheck->close(...));
        }
        return $this->selectPrimary($oldResult, $coatcheckResult) !== false;
    }

    /** @throws \RuntimeException if PHP cannot generate an ID */
    public function create_sid(): string // phpcs:ignore PSR1.Methods.CamelCapsMethodName
    {
        /** @psalm-suppress UndefinedInterfaceMethod see usesCustomIds() */
        $id = $this->usesCustomIds() ? $this->old->create_sid() : session_create_id();
        return $id ?: throw new \RuntimeException('coatcheck: failed to generate a session ID; check the random source');
    }

    public function validateId(#[\SensitiveParameter] string $id): bool
    {
        $isCollisionCheck = $this->current !== null; // a read would move the locks to the other ID
        if ($isCollisionCheck) {
            return false;
        }
        try {
            $this->prefetched = $this->fetchIfExists($id);
        } catch (\Throwable $exception) {
            $this->prefetched = $exception; // if this method threw, PHP would replace the cookie
        }
        return $this->prefetched !== null;
    }

    /**
     * @param string|null $id Laravel applications pass null for a user who has never logged in
     *
     * @psalm-suppress MethodSignatureMismatch PHP allows a wider parameter type
     */
    public function read(#[\SensitiveParameter] ?string $id): string|false
    {
        $prefetched = $this->prefetched;
        $this->prefetched = null;
        if ($prefetched instanceof \Throwable) {
            throw $prefetched;
        }
        $id ??= '';
        $versions = $prefetched !== null && $prefetched->id === $id ? $prefetched : $this->completeRead($this->beginRead($id));
        $isOtherVisitor = $this->isOpen && $this->current !== null && $this->current->id !== $id;
        if (!$isOtherVisitor) {
            $this->current = $versions;
        }
        return $versions->served;
    }

    /** @psalm-suppress MethodSignatureMismatch PHP allows a wider parameter type */
    public function write(#[\SensitiveParameter] ?string $id, #[\SensitiveParameter] string $data): bool
    {
        $id ??= '';
        return $this->saveToBoth($id, static fn (\SessionHandlerInterface $store) => $store->write($id, $data));
    }

    /** Also copies the session to a secondary that has another version, because some visitors only read. */
    public function updateTimestamp(#[\SensitiveParameter] string $id, #[\SensitiveParameter] string $data): bool
    {
        $versions = $this->current?->id === $id ? $this->current : null;
        if ($versions !== null && $versions->differ() && $this->isOutdated($versions)) {
            return true; // the request that changed the session has refreshed it
        }
        // Symfony's MarshallingSessionHandler does not encrypt $data.
        $served = $versions === null ? $data : (string) $versions->served;
        return $this->saveToBoth(
            $id,
            fn (\SessionHandlerInterface $store, ?string $stored) => $stored === null || $stored === $served
                ? $this->touch($store, $id, $served)
                : $store->write($id, $served),
        );
    }

    /** @psalm-suppress MethodSignatureMismatch PHP allows a wider parameter type */
    public function destroy(#[\SensitiveParameter] ?string $id): bool
    {
        $id ??= '';
        $versions = $this->takeVersions($id);
        if ($this->stage !== Stage::Live && $versions?->differ()) {
            $this->callCoatcheck('write', $id, fn () => $this->copyBeforeDestroy($versions));
        }
        try {
            if ($this->hasTemporaryCopy($id)) {
                // The files handler destroys only what it has read, and others take their lock in the read.
                $this->callOldStore('read', $id, fn () => $this->old->read($id));
            }
            $oldResult = $this->callOldStore('destroy', $id, fn () => $this->destroyInOldStore($id));
        } finally {
            $coatcheckResult = $this->callCoatcheck('destroy', $id, fn () => $this->coatcheck->destroy($id));
        }
        return $this->selectPrimary($oldResult, $coatcheckResult) !== false;
    }

    /** The daemon removes expired sessions itself. */
    public function gc(int $max_lifetime): int|false
    {
        $oldResult = $this->callOldStore('expire', '', fn () => $this->old->gc($max_lifetime));
        return $this->selectPrimary($oldResult, 0) === false ? false : (int) $oldResult;
    }

    public function hasTemporaryCopy(#[\SensitiveParameter] string $id): bool
    {
        return ($this->coatcheck->findSession($id)?->opened()?->copy ?? 0) !== 0;
    }

    private function wasEnded(#[\SensitiveParameter] string $id): bool
    {
        return $this->coatcheck->findSession($id)?->opened()?->wasEnded === true;
    }

    /** Reports whether the primary is a handler that generates its own IDs. */
    private function usesCustomIds(): bool
    {
        return $this->stage !== Stage::Live && method_exists($this->old, 'create_sid');
    }

    /** Returns null if the primary has no such session. A failed read counts as a session, which keeps the cookie. */
    private function fetchIfExists(#[\SensitiveParameter] string $id): ?StoredVersions
    {
        // coatcheck would log a failure for a malformed cookie, although it has missed no session.
        $isWellFormed = SessionParams::isValidId($id) || ($this->usesCustomIds() && $this->isAcceptedByOldStore($id));
        if (!$isWellFormed) {
            return null;
        }
        // The handlers defer their errors to read(), so false is not a failure here.
        $isInCoatcheck = $this->callCoatcheck('read', $id, fn () => $this->coatcheck->validateId($id) ?: null) === true;
        if ($this->stage === Stage::Live || $this->hasTemporaryCopy($id)) {
            return $isInCoatcheck ? $this->completeRead($this->beginRead($id)) : null;
        }
        $versions = $this->beginRead($id);
        if (!$this->hasTemporaryCopy($id) && !$this->isAcceptedByOldStore($id)) {
            return null;
        }
        $this->completeRead($versions);
        return $this->wasEnded($id) ? null : $versions;
    }

    /** PHP accepts any ID if a handler cannot validate it. */
    private function isAcceptedByOldStore(#[\SensitiveParameter] string $id): bool
    {
        return !method_exists($this->old, 'validateId') || $this->old->validateId($id);
    }

    /** Locks and reads the session in coatcheck. */
    private function beginRead(#[\SensitiveParameter] string $id): StoredVersions
    {
        $versions = new StoredVersions($id);
        $versions->coatcheck = $this->callCoatcheck('read', $id, fn () => $this->coatcheck->read($id));
        return $versions;
    }

    /** Reads the old store, and selects the version to serve. */
    private function completeRead(StoredVersions $versions): StoredVersions
    {
        $id = $versions->id;
        $hasPrimaryFailed = $this->stage === Stage::Live && $versions->coatcheck === false;
        if ($hasPrimaryFailed || $this->hasTemporaryCopy($id)) {
            $versions->served = $versions->coatcheck;
            return $versions;
        }
        $versions->old = $this->callOldStore('read', $id, fn () => $this->old->read($id)) ?? '';
        if ($versions->old !== false && $versions->old !== '' && $this->wasEnded($id)) {
            $this->oldStoreGuard->run('end', $id, fn () => $this->old->destroy($id));
            $versions->old = '';
        }
        if ($versions->old === $versions->coatcheck) {
            $versions->old = $versions->coatcheck; // a second copy would count against memory_limit
        }
        $versions->served = $this->selectPrimary($versions->old, $versions->coatcheck);
        if ($versions->differ() && $versions->coatcheck === '') {
            $this->coatcheckGuard->logMissingSession($id);
        } elseif ($versions->differ() && $versions->old === '') {
            $this->oldStoreGuard->logMissingSession($id);
        }
        return $versions;
    }

    /** Without the lock, the stores also differ while another request writes them. A copy would undo that write. */
    private function isOutdated(StoredVersions $versions): bool
    {
        $session = $this->coatcheck->findSession($versions->id);
        if ($session === null || $session->lockState() === SessionLockState::Held) {
            return false;
        }
        if ($this->stage === Stage::Live) {
            return $this->coatcheckGuard->run('read', $session->id, static fn () => $session->fetchLatest()->data) !== $versions->served;
        }
        // After a lock timeout, coatcheck itself rejects an outdated write.
        return !$session->lacksLock() && $this->old->read($session->id) !== $versions->served;
    }

    /** @param \Closure(\SessionHandlerInterface, ?string): mixed $save takes a store and its version, if that was read */
    private function saveToBoth(#[\SensitiveParameter] string $id, \Closure $save): bool
    {
        $versions = $this->takeVersions($id);
        $inOldStore = $versions?->old;
        $inCoatcheck = $versions?->coatcheck;
        $oldResult = match (true) {
            $this->hasTemporaryCopy($id) => true,
            $inOldStore === false => false,
            default => $this->callOldStore('write', $id, fn () => $save($this->old, $inOldStore)),
        };
        $hasPrimaryFailed = $this->stage !== Stage::Live && $oldResult === false;
        $coatcheckResult = false;
        try {
            if (!$hasPrimaryFailed && $inCoatcheck !== false) {
                $coatcheckResult = $this->callCoatcheck('write', $id, fn () => $save($this->coatcheck, $inCoatcheck));
            }
        } finally {
            $session = $this->coatcheck->findSession($id);
            $isRejected = $coatcheckResult === false || ($session !== null && ($session->wasRejected() || $session->isOutdated()));
            $isOnlyInSecondary = $this->stage === Stage::Live && $isRejected && $oldResult !== false;
            if ($isOnlyInSecondary) {
                $this->callOldStore('revert', $id, fn () => $this->revertOldStore($id));
            }
        }
        return $this->selectPrimary($oldResult, $coatcheckResult) !== false;
    }

    /** The old store has no fencing, so it has accepted the write that coatcheck has rejected, merged or skipped. */
    private function revertOldStore(#[\SensitiveParameter] string $id): mixed
    {
        $latest = $this->coatcheck->findSession($id)?->fetchLatest();
        return match ($latest?->isFound) {
            true => $this->old->write($id, $latest->data),
            false => $this->destroyInOldStore($id),
            null => false,
        };
    }

    private function touch(\SessionHandlerInterface $store, #[\SensitiveParameter] string $id, #[\SensitiveParameter] string $data): mixed
    {
        if (!method_exists($store, 'updateTimestamp')) {
            return $store->write($id, $data); // as PHP does
        }
        $result = $store->updateTimestamp($id, $data);
        return $result !== false || ($store === $this->old && $this->isGoneFromSecondaryOldStore($id));
    }

    /** Waiters get coatcheck's version, and only a session that it has leaves a tombstone. */
    private function copyBeforeDestroy(StoredVersions $versions): void
    {
        try {
            $this->coatcheck->findSession($versions->id)?->commit(new SessionWrite((string) $versions->old, keepsLock: true));
        } catch (RefusedException $rejection) {
            if (!$this->stage->toleratesRejection($rejection->getReason())) {
                throw $rejection;
            }
        }
    }

    private function destroyInOldStore(#[\SensitiveParameter] string $id): bool
    {
        // A slow request can write a missing session back before the check, which looks like a failure.
        $maxAttempts = $this->stage === Stage::Live ? self::MAX_DESTROY_ATTEMPTS : 1;
        for ($attempt = 0; $attempt < $maxAttempts; $attempt++) {
            if ($this->old->destroy($id) !== false || $this->isGoneFromSecondaryOldStore($id)) {
                return true;
            }
        }
        return false;
    }

    /** The frameworks' Redis handlers also return false for a missing session, which is not worth logging. */
    private function isGoneFromSecondaryOldStore(#[\SensitiveParameter] string $id): bool
    {
        return $this->stage === Stage::Live && $this->old->read($id) === '';
    }

    /** Returns what the request has read under an ID that it is about to change. */
    private function takeVersions(#[\SensitiveParameter] string $id): ?StoredVersions
    {
        $versions = $this->current;
        if ($versions?->id !== $id) {
            return null;
        }
        $this->current = null;
        return $versions;
    }

    /**
     * @template T
     * @param T $ofOldStore
     * @param T $ofCoatcheck
     * @return T
     */
    private function selectPrimary(mixed $ofOldStore, mixed $ofCoatcheck): mixed
    {
        return $this->stage === Stage::Live ? $ofCoatcheck : $ofOldStore;
    }

    private function callOldStore(string $action, #[\SensitiveParameter] string $id, \Closure $operation): mixed
    {
        if ($this->hasOldStoreFailedToOpen) {
            return false;
        }
        return $this->stage === Stage::Live ? $this->oldStoreGuard->run($action, $id, $operation) : $operation();
    }

    private function callCoatcheck(string $action, #[\SensitiveParameter] string $id, \Closure $operation): mixed
    {
        return $this->stage === Stage::Live ? $operation() : $this->coatcheckGuard->run($action, $id, $operation);
    }
}
