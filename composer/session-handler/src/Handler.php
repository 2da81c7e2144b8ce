<?php

declare(strict_types=1);

namespace Coatcheck\Session;

use Coatcheck\Client\Client;
use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\ManagedSession;
use Coatcheck\Client\ManagedSessionHandlerInterface;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\OtherSessions;
use Coatcheck\Client\Reason;
use Coatcheck\Client\RequestContext;
use Coatcheck\Client\SessionLabel;
use Coatcheck\Client\SessionOpenResult;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\SessionParams;
use Coatcheck\Client\UserSessions;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\ExceptionInterface;
use Coatcheck\InvalidArgumentException;

/**
 * A session handler for hosts that cannot load the extension.
 *
 * PHP calls the methods in this order:
 *
 *     open -> [create_sid | validateId] -> read -> ... -> write | updateTimestamp -> close
 *
 * After session_destroy(), PHP calls destroy instead of write. After session_abort() and with
 * read_and_close, it does not write. In session_reset(), it calls open a second time without close.
 * session_regenerate_id() calls write or destroy, close, open, and read with the new ID.
 *
 * A locked request takes two round trips: read() locks and fetches the session, and write() stores
 * and unlocks it. With read_and_close, read() waits for its turn but takes no lock.
 *
 * - A failed read raises a warning and returns false. It never yields an empty session.
 * - Every write carries a fencing token. A rejected write stores nothing, releases the lock and
 *   raises a warning.
 * - The lock is released at the end of the request at the latest, even if the process is killed.
 * - Reading another visitor's session leaves the request's own session locked.
 * - A forked child neither writes nor unlocks its parent's session.
 * - Repeated calls to write() and close() are safe.
 */
final class Handler implements
    ManagedSessionHandlerInterface,
    \SessionIdInterface,
    \SessionUpdateTimestampHandlerInterface
{
    /** The limit on ID generation attempts. Any collision suggests a broken random source. */
    private const MAX_ID_ATTEMPTS = 3;

    private ?ClientInterface $client = null;
    private ?Settings $settings = null;
    private bool $isOpen = false;

    /** The session that PHP has open; null before it reads one. */
    private ?ManagedSession $session = null;

    /** Null until the script uses another ID than that of $session. */
    private ?OtherSessions $otherSessions = null;

    private readonly SessionVariables $variables;

    /** The ID that create_sid() just generated, which is known to be unused. */
    private string $generatedId = '';

    private ?string $lastError = null;

    /** The result that validateId() or create_sid() prefetched for the following read(). */
    private SessionOpenResult|CoatcheckException|null $prefetched = null;

    /**
     * @param array<string, mixed> $options see Settings
     * @param Stage|null $stage only for migrate()
     *
     * @throws InvalidArgumentException if an option is invalid
     */
    public function __construct(private readonly array $options = [], private readonly ?Stage $stage = null)
    {
        $this->variables = new SessionVariables();
        $this->connect(new Settings($options, stage: $stage));
    }

    public function open(string $path, string $name): bool
    {
        $this->close(); // otherwise session_reset() would deadlock on this request's own lock
        try {
            $this->connect(Settings::withSavePath($this->options, $path, $this->stage));
        } catch (ExceptionInterface $exception) {
            Warnings::raise("coatcheck: session.save_path: {$exception->getMessage()}");
            return false;
        }
        class_exists(SessionLabel::class); // the final write may lack the memory or the autoloader for this
        $this->lastError = null;
        $this->isOpen = true;
        return true;
    }

    public function close(): bool
    {
        if ($this->session !== null) {
            $this->runOrWarn($this->session->id, 'write', $this->session->saveEmptyIfNew(...));
        }
        $this->session?->release();
        $this->session = null;
        $this->otherSessions = null;
        $this->isOpen = false;
        $this->prefetched = null;
        $this->generatedId = '';
        return true;
    }

    /**
     * An empty ID is a missing session. Applications pass one for a user who has never logged in.
     *
     * @psalm-suppress MethodSignatureMismatch PHP allows a wider parameter type
     */
    public function read(?string $id): string|false
    {
        if ($id === null || $id === '') {
            return '';
        }
        if (!$this->isOpen || !$this->checkId($id)) {
            return false;
        }
        if ($this->belongsToAnotherVisitor($id)) {
            return $this->readOtherSession($id);
        }
        if ($this->settings->session->labelKey !== '') {
            $this->variables->track();
        }
        $opened = $this->consumePrefetched($id) ?? $this->openSession($id);
        if ($opened instanceof CoatcheckException) {
            Warnings::raiseReadFailure($this->settings->socket, $id, $opened);
            return false;
        }
        if ($this->session->shouldLogLockTimeout()) {
            $policy = $this->settings->session->lockFailure;
            Warnings::reportLockTimeout($this->settings->socket, $id, $opened->waitedSeconds, $opened->holder, $policy);
        }
        if (filter_var(ini_get('session.use_strict_mode'), FILTER_VALIDATE_BOOL)) {
            $this->session->reserveId(); // or the next request would get yet another cookie
        }
        return $opened->data;
    }

    public function write(string $id, string $data): bool
    {
        if (!$this->isOpen || !$this->checkId($id)) {
            return false;
        }
        if ($this->session?->id !== $id) {
            return $this->runOrWarn($id, 'write', fn () => $this->writeOtherSession($id, $data));
        }
        $rejection = $this->session->explainWriteDenial($data);
        if ($rejection !== null) {
            $this->lastError = Reason::READONLY;
            $this->warn($id, 'failed to write', $rejection);
            return false;
        }
        return $this->save($this->session, $data);
    }

    public function updateTimestamp(string $id, string $data): bool
    {
        if ($this->session?->id !== $id) {
            return $this->write($id, $data);
        }
        // In a forked child, the parent process extends the lifetime.
        return !$this->session->isOwnedByProcess() || $this->write($id, $this->session->data());
    }

    /** @psalm-suppress MethodSignatureMismatch PHP allows a wider parameter type */
    public function destroy(?string $id): bool
    {
        if ($id === null || $id === '') {
            return true;
        }
        if (!$this->isOpen || !$this->checkId($id)) {
            return false;
        }
        if (RequestContext::isDecodingAborted()) {
            $this->warn($id, 'did not destroy', 'a fatal error interrupted decoding; check memory_limit');
            return true;
        }
        $this->otherSessions?->forget($id); // the script may write an ID again that it has destroyed itself
        $session = $this->findSession($id) ?? $this->createSession($id);
        try {
            $session->destroy();
        } catch (CoatcheckException $exception) {
            $this->reportFailure($id, 'destroy', $exception);
            // The session is gone from memory. After a failure, PHP would not store its successor.
            return $exception->getReason() === Reason::NOT_PERSISTED;
        }
        return true;
    }

    /**
     * Returns why the session was not saved, such as "conflict" or "destroyed", or null if nothing
     * has failed since session_start(). Call it after session_write_close().
     */
    public function lastError(): ?string
    {
        return $this->lastError;
    }

    /** The daemon removes expired sessions itself. */
    public function gc(int $max_lifetime): int|false
    {
        return 0;
    }

    public function validateId(string $id): bool
    {
        if (!$this->isOpen || !SessionParams::isValidId($id) || $id === $this->generatedId) {
            return false;
        }
        if (($this->prefetched !== null && $this->session?->id === $id) || $this->exists($id, true)) {
            return true;
        }
        $this->discardPrefetched();
        return false;
    }

    /** @throws \RuntimeException if every generated ID is already in use */
    public function create_sid(): string // phpcs:ignore PSR1.Methods.CamelCapsMethodName
    {
        for ($attempt = 0; $attempt < self::MAX_ID_ATTEMPTS; $attempt++) {
            $id = session_create_id();
            if ($id !== false && (!$this->isOpen || !$this->exists($id, false))) {
                $this->generatedId = $id;
                return $id;
            }
            $this->discardPrefetched();
        }
        throw new \RuntimeException('coatcheck: failed to generate an unused session ID; check the random source');
    }

    /**
     * Returns the lock status like coatcheck_session_info(), or null if no session is open.
     *
     * @return array{locked: bool}|null
     */
    public function info(): ?array
    {
        $opened = $this->session?->opened();
        return $opened === null ? null : ['locked' => $this->session->confirmLock()];
    }

    /**
     * Returns this site's sessions with a label. The session does not have to be started.
     *
     * @throws \ValueError if the label is empty, or session.save_path is invalid
     */
    public function userSessions(string $label): UserSessions
    {
        if (session_status() !== PHP_SESSION_ACTIVE) {
            try {
                $this->connect(Settings::withSavePath($this->options, (string) session_save_path(), $this->stage));
            } catch (ExceptionInterface $exception) {
                throw new \ValueError("coatcheck: session.save_path: {$exception->getMessage()}", 0, $exception);
            }
        }
        // A trial's client would fail the application's call during a pause, even if the daemon is healthy.
        $client = $this->stage === Stage::Trial ? Client::connect($this->settings->socket, $this->settings->connection) : $this->client;
        $options = $this->settings->session;
        return new UserSessions($client, $options->prefix, $label, (string) session_id(), $options->labelKey, stage: $this->stage);
    }

    /** @internal */
    public function findSession(#[\SensitiveParameter] string $id): ?ManagedSession
    {
        return $this->session?->id === $id ? $this->session : null;
    }

    /** Reuses the client unless the connection settings have changed. */
    private function connect(Settings $settings): void
    {
        if ($this->client === null || !$settings->hasSameConnection($this->settings)) {
            $client = Client::connect($settings->socket, $settings->connection);
            $this->client = $this->stage?->adaptClient($client) ?? $client;
        }
        $this->settings = $settings;
    }

    /**
     * Reports whether a session exists. If no session is open, PHP will read this one next, so it
     * is prefetched to save a round trip.
     *
     * On error, returns $ifUnknown and defers the error to read(). Returning false in strict mode
     * would make PHP issue a new cookie, so a brief outage would log everyone out.
     */
    private function exists(string $id, bool $ifUnknown): bool
    {
        if ($this->session === null) {
            $this->prefetched = $this->openSession($id);
            return $this->prefetched instanceof SessionOpenResult ? $this->prefetched->isFound : $ifUnknown;
        }
        try {
            return $this->client->sessionExists($id, $this->settings->session->prefix);
        } catch (CoatcheckException $exception) {
            $this->prefetched = $exception;
            return $ifUnknown;
        }
    }

    /** Releases a prefetched session that PHP will not read. */
    private function discardPrefetched(): void
    {
        if ($this->prefetched !== null) {
            $this->prefetched = null;
            $this->session?->release();
            $this->session = null;
        }
    }

    private function consumePrefetched(string $id): SessionOpenResult|CoatcheckException|null
    {
        $prefetched = $this->prefetched;
        $this->prefetched = null;
        return $prefetched instanceof CoatcheckException || $this->session?->id === $id ? $prefetched : null;
    }

    private function openSession(string $id): SessionOpenResult|CoatcheckException
    {
        if ($this->session?->id !== $id) {
            $this->session?->release();
            $this->session = $this->createSession($id);
        }
        try {
            return $this->session->open();
        } catch (CoatcheckException $exception) {
            return $exception;
        }
    }

    private function createSession(string $id): ManagedSession
    {
        return new ManagedSession($this->client, $id, $this->settings->session);
    }

    private function save(ManagedSession $session, string $data): bool
    {
        $action = $session->isUnchanged($data) ? 'refresh' : 'write';
        $label = $this->findLabel();
        return $this->runOrWarn($session->id, $action, static fn () => $session->save($data, $label));
    }

    /**
     * Returns null, which keeps the stored label, if labels are not configured here, as may be the
     * case for a script, or if the script calls the handler while PHP has no session.
     */
    private function findLabel(): ?string
    {
        $keyPath = $this->settings->session->labelKey;
        $variables = $keyPath !== '' && session_status() === PHP_SESSION_ACTIVE ? $this->variables->get() : null;
        return $variables === null ? null : SessionLabel::find($variables, $keyPath);
    }

    /** Runs an operation and reports its failure as a warning. */
    private function runOrWarn(string $id, string $action, \Closure $operation): bool
    {
        try {
            $operation();
        } catch (CoatcheckException $exception) {
            $this->reportFailure($id, $action, $exception);
            return false;
        }
        return true;
    }

    private function reportFailure(string $id, string $action, CoatcheckException $exception): void
    {
        $this->lastError = ManagedSession::errorCode($exception);
        Warnings::raiseFailure($this->settings->socket, $id, $action, $exception);
    }

    /** A decorator may change the IDs, and strict mode replaces one that has no session. */
    private function belongsToAnotherVisitor(string $id): bool
    {
        $own = $this->session;
        if ($own === null || $own->id === $id || $this->prefetched !== null || session_status() !== PHP_SESSION_ACTIVE) {
            return false;
        }
        return $id !== session_id() && ($own->id === session_id() || $own->opened()?->isFound === true);
    }

    private function readOtherSession(string $id): string|false
    {
        try {
            return $this->otherSessions()->readAfresh($this->createSession($id))->data;
        } catch (CoatcheckException $exception) {
            Warnings::raiseReadFailure($this->settings->socket, $id, $exception);
            return false;
        }
    }

    private function writeOtherSession(string $id, string $data): void
    {
        $others = $this->otherSessions();
        $session = $others->find($id) ?? $this->createSession($id);
        $isOwn = $id === session_id();
        if (!$isOwn) {
            $others->awaitTurn($session, $data);
        }
        if ($others->find($id) === null) {
            $others->readAfresh($session);
        }
        $session->save($data, $isOwn ? $this->findLabel() : null);
    }

    private function otherSessions(): OtherSessions
    {
        return $this->otherSessions ??= new OtherSessions($this->client, $this->settings->session, endsWithRequest: true);
    }

    private function checkId(string $id): bool
    {
        if (SessionParams::isValidId($id)) {
            return true;
        }
        Warnings::raise("coatcheck at {$this->settings->socket}: invalid session ID: expected 1 to 256 "
            . 'characters from A-Z, a-z, 0-9, "-" and ","');
        return false;
    }

    private function warn(string $id, string $summary, string $cause): void
    {
        Warnings::raiseForSession($this->settings->socket, $id, $summary, $cause);
    }
}
