<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\ManagedSession;
use Coatcheck\Client\Regeneration;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;
use Illuminate\Session\ExistenceAwareInterface;
use Illuminate\Session\Store;
use Psr\Log\LoggerInterface;
use Symfony\Component\HttpFoundation\Response;

/**
 * Sessions with locks: one request of a session at a time, in two round trips.
 *
 *     StartSession begins     read      takes the lock (waits in the daemon) and fetches the data
 *     StartSession ends       write     saves the data and releases the lock, in one step
 *     invalidate              destroy   deletes the record, refuses later writes, releases the lock
 *     migrate, regenerate     setExists keeps the lock; the next write moves the session atomically
 *     the request is over     end       releases all other locks, if the request did not save
 *
 * Guarantees:
 * - A failed read is an exception, never an empty session.
 * - A write is refused when the session was destroyed or given to another request since it was
 *   read. Nothing is overwritten, the response is still sent, and the log has the reason.
 * - The lock of a dead process is free at once.
 *
 * The same rule holds for a second save in a request, after the first has released the lock, and
 * for a save after the request's end (by a terminating callback).
 */
final class CoatcheckSessionHandler implements \SessionHandlerInterface, ExistenceAwareInterface
{
    /** @var array<string, ManagedSession|null> by id; null when this request has destroyed it */
    private array $sessions = [];

    /**
     * True when the request that read the sessions has ended. They are kept until the next request
     * reads, so that a late save can be checked.
     */
    private bool $isOver = false;

    /** The session that awaits its new ID, which Laravel reveals only in the next write. */
    private ?ManagedSession $migrating = null;

    /** @var \WeakReference<Store>|null the store that has that ID */
    private ?\WeakReference $migratingStore = null;

    /** True when this request's session ID must not replace the one that the browser has. */
    private bool $hasStaleId = false;

    private ?string $lastError = null;

    public function __construct(
        private readonly ClientInterface $client,
        private readonly SessionOptions $options,
        private readonly CurrentRequest $request,
        private readonly LoggerInterface $log,
        private readonly Payload $payload = new Payload(),
    ) {
    }

    public function open(string $path, string $name): bool
    {
        return true;
    }

    /** Called after session_set_save_handler(), but never by Laravel. */
    public function close(): bool
    {
        $this->end();
        return true;
    }

    /**
     * @throws CoatcheckException when the daemon did not return the session
     * @throws BusyException when another request holds the session and lock_failure is `fail`
     */
    public function read(string $id): string
    {
        if ($this->isOver) {
            $this->sessions = [];
            $this->isOver = false;
            $this->hasStaleId = false;
            $this->lastError = null;
        }
        if ($this->isMigrationTarget($id)) {
            return '';
        }
        $isReadOnly = $this->request->onlyReadsItsSession();
        $session = $this->sessions[$id] ?? null;
        if ($session === null || !$session->isOwnedByProcess()) {
            $session = $this->sessions[$id] = $this->held($id);
        }
        $opened = $session->open(match (true) {
            $isReadOnly => SessionOptions::UNLOCKED,
            $this->request->mergesItsSession() => SessionOptions::MERGE,
            default => null,
        }, $this->request->name());
        if ($session->lacksLock()) {
            $this->log->warning(
                'coatcheck: another request holds the session; this one continues '
                    . ($session->isReadonly ? 'and will not save it' : 'without its lock'),
                ['session' => SessionHandle::of($id), 'waited_s' => $opened->waitedSeconds, 'holder' => $opened->holder],
            );
        }
        $session->isReadonly = $session->isReadonly || $isReadOnly;
        return $opened->data;
    }

    /**
     * @return bool false when the session was not saved; see lastError()
     *
     * @throws CoatcheckException if the request fails
     */
    public function write(string $id, string $data): bool
    {
        if ($this->isMigrationTarget($id) && !$this->finishMigration($id)) {
            return false;
        }
        // A session whose ID was created in this request has been neither read nor locked.
        $isUnread = !array_key_exists($id, $this->sessions);
        $session = $isUnread ? $this->held($id) : $this->sessions[$id];
        if ($session === null || !$session->isOwnedByProcess() || ($session->opened === null && !$isUnread)) {
            return false; // destroyed, of the parent process, or reading it failed
        }
        $this->hasStaleId = $session->isReplaced;
        if ($session->isReadonly || $this->payload->equals($data, $session->data)) {
            if ($session->isReleased() || ($session->isReadonly && !$session->opened->isFound)) {
                return true;
            }
            $data = $session->data; // only extends the lifetime
        }
        try {
            $session->commit($data, release: true);
        } catch (RefusedException $refusal) {
            $this->hasStaleId = $this->hasStaleId || $refusal->getReason() === 'destroyed';
            if ($refusal->getReason() === 'full' || !$this->payload->equalsExceptBookkeeping($data, $session->data)) {
                $this->reportRefusal($id, $refusal);
                return false;
            }
        }
        return true;
    }

    /** @throws CoatcheckException if the request fails */
    public function destroy(string $id): bool
    {
        // An empty session carries nothing to its new ID. It is a logout and takes effect now.
        $store = self::callingMigration();
        if ($store !== null && $store->all() !== [] && $this->beginMigration($store, Regeneration::Move)) {
            return true;
        }
        if ($this->isMigrationTarget($id)) {
            $this->abandonMigration();
        }
        ($this->sessions[$id] ?? $this->held($id))->destroy();
        $this->sessions[$id] = null;
        return true;
    }

    /** Returns why this request's session was not saved, such as "conflict", or null. */
    public function lastError(): ?string
    {
        return $this->lastError;
    }

    /**
     * Laravel sends the session cookie with every response. If a concurrent login has replaced the
     * ID, that cookie would undo the login, so this removes it along with the stale CSRF token.
     *
     * @internal
     */
    public function removeStaleCookies(Response $response, string $sessionCookie): void
    {
        if (!$this->hasStaleId || $this->isOver) {
            return;
        }
        foreach ($response->headers->getCookies() as $cookie) {
            if (in_array($cookie->getName(), [$sessionCookie, 'XSRF-TOKEN'], true)) {
                $response->headers->removeCookie($cookie->getName(), $cookie->getPath(), $cookie->getDomain());
            }
        }
    }

    /** The daemon removes expired sessions itself. */
    public function gc(int $lifetimeSeconds): int
    {
        return 0;
    }

    /**
     * Laravel calls this when the session continues under a new id.
     *
     * @param bool $value
     */
    public function setExists($value): static
    {
        $store = self::callingMigration();
        if (!$value && ($store === null || !$this->beginMigration($store, Regeneration::Copy))) {
            $this->release();
        }
        return $this;
    }

    /** Ends the request and releases its locks. Unsaved data is dropped. */
    public function end(): void
    {
        try {
            $this->abandonMigration();
        } catch (CoatcheckException $failure) {
            $this->log->error('coatcheck: the replaced session was not destroyed: ' . $failure->getMessage());
        }
        $this->release();
        if ($this->isOver) { // this request has read none
            $this->sessions = array_filter($this->sessions);
        }
        $this->isOver = true;
    }

    public function __destruct()
    {
        $this->end();
    }

    /** Returns the store whose migrate() method is calling the handler. */
    private static function callingMigration(): ?Store
    {
        foreach (debug_backtrace(DEBUG_BACKTRACE_PROVIDE_OBJECT | DEBUG_BACKTRACE_IGNORE_ARGS, 8) as $frame) {
            if ($frame['function'] === 'migrate' && ($frame['object'] ?? null) instanceof Store) {
                return $frame['object'];
            }
        }
        return null;
    }

    /** @return bool false if this request has not read the store's session */
    private function beginMigration(Store $store, Regeneration $regeneration): bool
    {
        $session = $this->sessions[$store->getId()] ?? null;
        if ($this->migrating === null && $session?->opened?->isEnded === false) {
            $session->regeneration = $regeneration;
            $this->migrating = $session;
            $this->migratingStore = \WeakReference::create($store);
        }
        return $this->isMigrationTarget($store->getId());
    }

    private function isMigrationTarget(string $id): bool
    {
        return $this->migrating !== null && $this->migratingStore->get()?->getId() === $id;
    }

    private function finishMigration(string $newId): bool
    {
        $session = $this->migrating;
        $oldId = $session->id;
        $this->migrating = null;
        $this->sessions[$newId] = null;
        $this->hasStaleId = true;
        try {
            $session->finishRegeneration($newId);
        } catch (RefusedException $refusal) {
            $this->reportRefusal($oldId, $refusal);
            return false;
        }
        $this->sessions[$oldId] = null;
        $this->sessions[$newId] = $session;
        return true;
    }

    /** The application asked to destroy the old ID, which also holds if it never saves. */
    private function abandonMigration(): void
    {
        $session = $this->migrating;
        $this->migrating = null;
        if ($session?->regeneration === Regeneration::Move && $session->isOwnedByProcess()) {
            $session->destroy();
        }
    }

    private function reportRefusal(string $id, RefusedException $refusal): void
    {
        $this->lastError = ManagedSession::errorCode($refusal);
        $this->log->error('coatcheck: the session was not saved: ' . $refusal->getMessage(), [
            'session' => SessionHandle::of($id),
            'reason' => $refusal->getReason(),
        ]);
    }

    private function held(string $id): ManagedSession
    {
        return new ManagedSession($this->client, $id, $this->options, $this->payload->format());
    }

    private function release(): void
    {
        foreach ($this->sessions as $session) {
            $session?->release();
        }
    }
}
