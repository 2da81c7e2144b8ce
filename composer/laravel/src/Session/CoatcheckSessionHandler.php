<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\BusyException;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\ManagedSession;
use Coatcheck\Client\ManagedSessionHandlerInterface;
use Coatcheck\Client\OtherSessions;
use Coatcheck\Client\Reason;
use Coatcheck\Client\SessionLockState;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\SessionParams;
use Coatcheck\Client\UserSessions;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\Laravel\Session\Conflict\Draft;
use Coatcheck\Laravel\Session\Conflict\Payload;
use Coatcheck\Laravel\Session\Identity\DestroyedIds;
use Coatcheck\Laravel\Session\Identity\Labeler;
use Coatcheck\Laravel\Session\Identity\Regeneration;
use Coatcheck\Laravel\Session\Identity\StaleCookies;
use Coatcheck\Laravel\Session\Tracking\TrackedEncryptedStore;
use Coatcheck\Laravel\Session\Tracking\TrackedStore;
use Coatcheck\RefusedException;
use Illuminate\Contracts\Auth\Authenticatable;
use Illuminate\Contracts\Session\Session;
use Illuminate\Session\ExistenceAwareInterface;
use Psr\Log\LoggerInterface;
use Symfony\Component\HttpFoundation\Response;

/**
 * A session handler that uses two round trips per request. By default it takes no lock, and validates
 * a write that has overlapped another; see Overlap. With locking, it serializes the requests of a session:
 *
 *     Laravel                 handler       effect
 *     session start           read          acquires the lock and loads the data
 *     session save            write         atomically saves the data and releases the lock
 *     migrate(true)           destroy       deletes the session and releases the lock
 *     migrate(false)          setExists     retains the lock until the new ID is written
 *     terminate               endRequest    releases any remaining locks
 *
 * Guarantees:
 * - A failed read throws; it never yields an empty session.
 * - A write is rejected and logged if the session was destroyed or acquired by another request
 *   since it was read. The response is still sent.
 * - With locking, a late write, after an earlier save or outside an HTTP request, stores only the
 *   top-level keys that it has changed; see Payload::resolveConflict().
 * - The lock is released as soon as the process exits.
 * - Data is tracked by ID and never moves between IDs, so a worker can reuse the handler.
 */
final class CoatcheckSessionHandler implements ManagedSessionHandlerInterface, ExistenceAwareInterface
{
    /** Browsers send about this many concurrent requests, each of which may destroy the ID once. */
    private const MAX_RESTORE_ATTEMPTS = 6;

    /** @var array<string, ManagedSession|null> indexed by ID; null if this request destroyed it */
    private array $sessions = [];

    /**
     * True between requests. The previous request's sessions are retained until the next request
     * reads, so that a late save still carries its fencing token.
     */
    private bool $hasRequestEnded = false;

    /** The request that ended last, whose terminating callbacks may still be running. */
    private ?\WeakReference $endedRequest = null;

    /** The last session that was written without being read. */
    private ?ManagedSession $created = null;

    /** In a trial, this client fails during a pause, so userSessions() uses the application's. */
    private readonly ClientInterface $sessionClient;

    /** These three are null until they are needed, which on most pages is never. */
    private ?DestroyedIds $destroyedIds = null;
    private ?Regeneration $regeneration = null;
    private ?OtherSessions $others = null;

    private readonly SessionLog $log;
    private readonly SessionWriter $writer;
    private readonly StaleCookies $cookies;

    /** @param LoggerInterface|\Closure(): LoggerInterface $log */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly SessionOptions $options,
        private readonly CurrentRequest $request,
        LoggerInterface|\Closure $log,
        private readonly Payload $payload = new Payload(),
        private readonly Labeler $labeler = new Labeler(),
        private readonly ?SessionNamespace $namespace = null,
    ) {
        $this->sessionClient = $options->stage?->adaptClient($client) ?? $client;
        $this->log = new SessionLog($log, $options->stage);
        $this->cookies = new StaleCookies();
        $this->writer = new SessionWriter($options, $payload, $labeler, $this->log, $this->cookies);
    }

    /**
     * Returns the handler behind a store, also during a migration, or null for another driver.
     *
     * @internal
     */
    public static function fromStore(?Session $store): ?self
    {
        $handler = $store instanceof TrackedStore || $store instanceof TrackedEncryptedStore ? $store->lastHandler() : $store?->getHandler();
        if ($handler instanceof DualWriteSessionHandler) {
            return $handler->coatcheckHandler();
        }
        return $handler instanceof self ? $handler : null;
    }

    public function open(string $path, string $name): bool
    {
        return true;
    }

    /** Only called by PHP's native session module; Laravel does not use it. */
    public function close(): bool
    {
        $this->endRequest();
        return true;
    }

    /** Only called by PHP's native session module, which expects it since PHP 8.6. */
    public function create_sid(): string // phpcs:ignore PSR1.Methods.CamelCapsMethodName
    {
        return bin2hex(random_bytes(20)); // Laravel accepts only 40 alphanumeric characters
    }

    /**
     * Only called by PHP's native session module, which expects it since PHP 8.6.
     *
     * @throws CoatcheckException if the request fails
     */
    public function validateId(string $id): bool
    {
        return SessionParams::isValidId($id) && $this->sessionClient->sessionExists($id, $this->options->prefix);
    }

    /**
     * @param string|null $id may be missing or malformed, because applications take it from a user's record
     *
     * @throws BusyException if the lock wait times out and lock_failure is "fail"
     * @throws InvalidArgumentException if the session could be that of another application or tenant
     * @throws CoatcheckException if the request fails
     *
     * @psalm-suppress MethodSignatureMismatch PHP allows a wider parameter type
     */
    public function read(?string $id): string
    {
        if ($id === null || !SessionParams::isValidId($id)) {
            return '';
        }
        if ($this->hasNextRequestBegun()) {
            $this->sessions = [];
            $this->created = null;
            $this->hasRequestEnded = false;
            $this->cookies->clear();
            $this->log->clear();
        }
        if ($this->destroyedIds !== null && $this->isStoreId($id)) {
            $this->destroyedIds = null;
        }
        $routeMode = $this->request->findLockingMode();
        $isReadOnly = $routeMode === SessionOptions::UNLOCKED;
        if ($this->request->isAbsent()) {
            // A read-only route's session stays read-only when a streamed response starts it again.
            return $this->readOutsideRequest($id, $isReadOnly && $this->request->isRouted());
        }
        if (!isset($this->sessions[$id]) && $this->request->isOtherVisitor($id, $this)) {
            return $this->readOutsideRequest($id, false);
        }
        $session = $this->sessions[$id] ?? $this->findCreated($id);
        if ($session === null || !$session->isOwnedByProcess()) {
            $session = $this->createSession($id);
            $this->namespace?->assertOwnTenant();
        }
        $this->sessions[$id] = $session;
        $opened = $session->reopen($routeMode);
        if ($session->shouldLogLockTimeout()) {
            $this->log->reportLockTimeout($session, $session->isReadonly() ? 'in read-only mode' : 'without the lock');
        }
        if ($isReadOnly) {
            $session->markReadonly();
        }
        $this->cookies->mark($id, $opened->copy !== 0 || ($opened->waitedSeconds > 0 && $this->regeneration()->wasReplaced($id)));
        return $opened->data;
    }

    /**
     * @return bool false when the session was not saved; see lastError()
     *
     * @throws CoatcheckException if the request fails
     *
     * @psalm-suppress MethodSignatureMismatch PHP allows a wider parameter type
     */
    public function write(?string $id, string $data): bool
    {
        if ($id === null || !SessionParams::isValidId($id)) {
            return false;
        }
        if ($this->destroyedIds?->isReplaced($id) && $this->isStoreId($id)) {
            return $this->writeRestoredId($id, $data);
        }
        if (!array_key_exists($id, $this->sessions)) {
            $session = $this->others?->find($id);
            return $session === null
                ? $this->writeUnread($id, $data)
                : $session->hasBase() && $session->isOwnedByProcess() && $this->commit($session, $data);
        }
        $session = $this->sessions[$id];
        if ($session === null) {
            return $this->options->stage?->toleratesRejection(Reason::DESTROYED) ?? false;
        }
        if ($session->opened() === null || !$session->isOwnedByProcess()) {
            return false; // never read successfully, or inherited through fork()
        }
        $isSaved = $this->commit($session, $data);
        $this->regeneration?->releasePredecessors();
        return $isSaved;
    }

    /**
     * @throws CoatcheckException if the request fails
     *
     * @psalm-suppress MethodSignatureMismatch PHP allows a wider parameter type
     */
    public function destroy(?string $id): bool
    {
        if ($id === null || !SessionParams::isValidId($id)) {
            return true;
        }
        $session = $this->sessions[$id] ?? $this->others?->find($id) ?? $this->createSession($id);
        $wasIntact = $session->destroy();
        if ($this->isStoreId($id)) {
            ($this->destroyedIds ??= new DestroyedIds())->add($id, $wasIntact);
        }
        if (!array_key_exists($id, $this->sessions) && $this->request->isAbsent()) {
            $this->others()->remember($session);
        } else {
            $this->sessions[$id] = null;
        }
        return true;
    }

    /**
     * Returns the sessions in which a user of the current tenant is logged in. It also works outside of a request.
     *
     * @param Authenticatable|int|string $user a user of the configured guard, or their ID. Given the user,
     *     endAll() and endOthers() also invalidate their "remember me" cookies
     *
     * @throws \ValueError if the ID is empty or zero, or the user is evidently not of that guard
     * @throws InvalidArgumentException if the sessions could be those of another application or tenant
     */
    public function userSessions(Authenticatable|int|string $user): UserSessions
    {
        $prefix = $this->namespace?->findForUsers() ?? $this->options->prefix;
        $object = $user instanceof Authenticatable ? $user : null;
        $labeledGuard = $this->labeler->findGuard();
        $labeledGuard?->assertLabels($object);
        $format = $this->payload->format();
        return new UserSessions(
            $this->client,
            $prefix,
            Labeler::formatId($object === null ? $user : $object->getAuthIdentifier()),
            $prefix === $this->options->prefix ? $this->request->session()?->getId() ?? '' : '',
            $format === 'encrypted' ? '' : $labeledGuard?->findLoginKey() ?? $this->options->labelKey,
            $format,
            $this->options->stage,
            $object === null ? null : static fn (bool $keepsCurrent) => $labeledGuard?->replaceRememberToken($object, $keepsCurrent),
        );
    }

    /** Returns the namespace of the sessions, which the coatcheck command takes as --prefix. A tenant's has a suffix. */
    public function prefix(): string
    {
        return $this->options->prefix;
    }

    /** Returns the configured locking mode, such as "off", "on" or "merge". A route can override it. */
    public function lockingMode(): string
    {
        return $this->options->locking;
    }

    /** Returns why this request's session was not saved, such as "conflict", or null. */
    public function lastError(): ?string
    {
        return $this->log->lastError();
    }

    /** @internal */
    public function servesCurrentTenant(): bool
    {
        return $this->namespace === null || $this->namespace->guessCurrent() === $this->options->prefix;
    }

    /**
     * @internal
     *
     * @throws \Coatcheck\ExceptionInterface if a page's session would be refused
     */
    public function assertMayStart(): void
    {
        $this->namespace?->assertOwnApplication();
        $this->namespace?->assertOwnTenant();
    }

    /** @internal */
    public function removeStaleCookies(Response $response, string $sessionCookie, string $id): void
    {
        $this->cookies->removeFrom($response, $sessionCookie, $id);
    }

    /** @internal */
    public function expectWrite(Draft $draft): void
    {
        $this->writer->expect($draft);
    }

    /**
     * Returns an unopened session for an unknown or destroyed ID, so that any rejected dual write can be reverted.
     *
     * @internal
     */
    public function findSession(#[\SensitiveParameter] string $id): ManagedSession
    {
        return $this->sessions[$id] ?? $this->others?->find($id) ?? $this->findCreated($id) ?? $this->createSession($id);
    }

    /** The daemon removes expired sessions itself. */
    public function gc(int $max_lifetime): int
    {
        return 0;
    }

    /**
     * Laravel calls this with false when it regenerates the session ID.
     *
     * @param bool $value
     */
    public function setExists($value): static
    {
        if ($value) {
            $this->regeneration = null;
        } else {
            $this->regeneration()->begin(array_values(array_filter($this->sessions)));
            $this->destroyedIds?->markReplaced();
        }
        return $this;
    }

    /** Ends the request and releases its locks. Unsaved data is dropped. */
    public function endRequest(): void
    {
        $this->releaseLocks();
        if ($this->hasRequestEnded) { // this request did not read a session
            $this->sessions = array_filter($this->sessions);
        }
        $this->hasRequestEnded = true;
        $this->endedRequest = $this->request->identity();
    }

    public function __destruct()
    {
        $this->releaseLocks();
    }

    private function regeneration(): Regeneration
    {
        return $this->regeneration ??= new Regeneration($this->sessionClient, $this->options->waitSeconds, $this->log);
    }

    private function others(): OtherSessions
    {
        return $this->others ??= new OtherSessions($this->sessionClient, $this->options);
    }

    private function releaseLocks(): void
    {
        foreach ($this->sessions as $session) {
            $session?->release();
        }
    }

    private function hasNextRequestBegun(): bool
    {
        if (!$this->hasRequestEnded || $this->request->isAbsent()) {
            return false;
        }
        return $this->endedRequest === null || $this->endedRequest !== $this->request->identity();
    }

    private function isStoreId(string $id): bool
    {
        return $this->request->session()?->getId() === $id;
    }

    /**
     * Writes an ID that migrate() has destroyed, and that the application has chosen as the new one.
     * Only the request that has itself ended the session may do so.
     */
    private function writeRestoredId(string $id, string $data): bool
    {
        try {
            $this->destroyedIds?->assertWasIntact($id);
            $this->recreateSession($id, $data);
        } catch (RefusedException $e) {
            $this->cookies->mark($id, $e->getReason() === Reason::DESTROYED);
            return $this->log->reportRejection($id, $e);
        }
        $this->destroyedIds = null;
        $this->regeneration?->markWritten();
        $this->cookies->mark($id, isStale: false);
        return true;
    }

    /** Stores a session with a new fencing token, so that older requests stay fenced. */
    private function recreateSession(string $id, string $data): void
    {
        $session = $this->createSession($id);
        if (array_key_exists($id, $this->sessions)) {
            $this->sessions[$id] = $session;
        } else {
            $this->others()->remember($session);
        }
        $locking = match (true) {
            $this->request->isAbsent() => $this->others()->lockingMode(),
            $this->request->usesMergeMode() => SessionOptions::MERGE,
            default => null,
        };
        // A concurrent login destroys the ID again and is then rejected, so this one must prevail.
        for ($attempt = 1;; $attempt++) {
            $session->open($locking);
            try {
                $this->writer->replace($session, $data);
                return;
            } catch (RefusedException $e) {
                if ($e->getReason() !== Reason::DESTROYED || $attempt === self::MAX_RESTORE_ATTEMPTS) {
                    throw $e;
                }
            }
        }
    }

    private function findCreated(string $id): ?ManagedSession
    {
        return $this->created?->id === $id ? $this->created : null;
    }

    private function readOutsideRequest(string $id, bool $isReadOnly): string
    {
        $session = $this->findSession($id);
        unset($this->sessions[$id]);
        $session = $session->isOwnedByProcess() ? $session : $this->createSession($id);
        $staysReadOnly = $isReadOnly && $session->isReadonly();
        $opened = $this->others()->read($session);
        if ($staysReadOnly) {
            $session->markReadonly();
        }
        return $opened->data;
    }

    /** @return bool false if changes were rejected or discarded */
    private function commit(ManagedSession $session, string $data): bool
    {
        $kind = match (true) {
            $this->others?->find($session->id) === $session => WriteKind::OutsideRequest,
            $session->lockState() === SessionLockState::Released => WriteKind::AfterRelease,
            default => WriteKind::InRequest,
        };
        if ($kind === WriteKind::OutsideRequest && !$this->request->isAbsent() && $this->request->isOtherVisitor($session->id, $this)) {
            $this->others()->awaitTurn($session, $data);
        }
        $lock = $this->lockForLateWrite($session, $data);
        try {
            return $this->writer->commit($session, $data, $kind);
        } finally {
            $lock?->release();
        }
    }

    /**
     * Waits for the request that holds the lock, which would erase a late write. The lock only keeps
     * others out: the write retains its own fencing token, which predates any logout since the read.
     *
     * @return ManagedSession|null what to release after the write
     */
    private function lockForLateWrite(ManagedSession $session, string $data): ?ManagedSession
    {
        $mayWait = $session->lockState() === SessionLockState::Released && !$this->request->isAbsent();
        if (!$mayWait || $session->isUnchanged($data) || $this->payload->isOnlyNavigation($session->data(), $data)) {
            return null;
        }
        $lock = $this->createSession($session->id);
        try {
            $lock->open();
            $shouldLogTimeout = $lock->shouldLogLockTimeout();
        } catch (BusyException) {
            $shouldLogTimeout = true; // the request has done its work, so failing would only lose the result
        } catch (\Throwable $e) {
            $lock->release(); // it may have been granted
            throw $e;
        }
        if ($shouldLogTimeout) {
            $this->log->reportLockTimeout($lock, 'without the lock');
        }
        return $lock;
    }

    /**
     * Writes an ID that migrate() has generated, which Laravel does not read. A rejection of the
     * first write is thrown, so that the browser does not receive an ID that was never stored.
     */
    private function writeUnread(string $id, string $data): bool
    {
        if ($this->created?->id === $id) {
            return $this->commit($this->created, $data);
        }
        $isNewId = $this->regeneration?->expectsNewId() ?? false;
        // Several stores can share the handler, so the new ID might be another store's.
        if ($this->others?->rejectsUnknownIds() && (!$isNewId || $this->sessionClient->sessionExists($id, $this->options->prefix))) {
            return $this->log->reportRejection($id, OtherSessions::createRejection());
        }
        $session = $this->createSession($id);
        $locking = $this->request->usesMergeMode() ? SessionOptions::MERGE : $this->options->locking;
        try {
            $this->writer->create($session, $data, $locking);
        } catch (RefusedException $e) {
            if ($e->getReason() !== Reason::DESTROYED) {
                throw $e;
            }
            return $this->log->reportRejection($id, $e); // not a new ID, but one that this process has forgotten
        }
        $this->regeneration?->markWritten();
        if ($isNewId && $this->request->isAbsent()) {
            $this->others()->remember($session);
        }
        $this->created = $session;
        $this->regeneration?->releasePredecessors();
        return true;
    }

    private function createSession(string $id): ManagedSession
    {
        $this->namespace?->assertOwnApplication();
        return new ManagedSession($this->sessionClient, $id, $this->options, $this->payload->format(), $this->log->reportUnpersisted(...));
    }
}
