<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Session;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\ManagedSession;
use Coatcheck\Client\ManagedSessionHandlerInterface;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\OtherSessions;
use Coatcheck\Client\Process;
use Coatcheck\Client\Reason;
use Coatcheck\Client\RequestContext;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\SessionLabel;
use Coatcheck\Client\SessionOpenResult;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\SessionParams;
use Coatcheck\Client\SessionWrite;
use Coatcheck\Client\UserSessions;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\RefusedException;
use Psr\Log\LoggerInterface;
use Symfony\Component\Cache\Marshaller\MarshallerInterface;
use Symfony\Component\HttpFoundation\RequestStack;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\AbstractSessionHandler;

/**
 * A locking session handler. The read acquires the lock and the write releases it, so a request
 * takes two round trips. Concurrent requests to the same session wait in FIFO order on each host.
 *
 * - A write is rejected and logged if the session was destroyed or acquired by another request
 *   since it was read.
 * - A failed read throws; it never yields an empty session.
 * - The lock is released as soon as the process exits.
 * - Only a request's own session is locked. Any other read takes no lock, and a later write is
 *   conditional.
 * - Every write labels the session with its user; see SessionRegistry.
 */
final class CoatcheckSessionHandler extends AbstractSessionHandler implements ManagedSessionHandlerInterface, ClearsSessions
{
    /** The key of the attribute bag in $_SESSION. */
    private const ATTRIBUTES = '_sf2_attributes';

    /** The data for which the parent class destroys the session: nothing, and igbinary's empty array. */
    private const EMPTY_SESSIONS = ['', "\0\0\0\2\x14\0"];

    /** Matches the time of the last use, as php, php_serialize and igbinary encode it. */
    private const LAST_USED_PATTERN = '/_sf2_meta(?:(?:\||";)a:3:\{s:1:"u";i:\K\d+|\x14\x03(?:\x11\x01u|\x0e.|\x0f..)\x0a\K....)/s';

    private readonly ClientInterface $client;
    private readonly SessionOptions $options;
    private readonly OtherSessions $others;

    /** The attribute path of the label. If it is empty, the label comes from a firewall's token. */
    private readonly string $labelKey;

    /** @var list<string> */
    private readonly array $firewallContexts;

    /**
     * The most recently read session. It is retained after the write because PHP retries an
     * interrupted write, and the retry must carry the same fencing token.
     */
    private ?ManagedSession $session = null;

    /** The result of opening $session in validateId(), until read() consumes it. */
    private SessionOpenResult|CoatcheckException|null $prefetched = null;

    private bool $isWriting = false;
    private ?string $lastError = null;

    /**
     * @param array<string, mixed> $options see SessionOptions, except that:
     *     - prefix is required
     *     - merge_keys and label_key are relative to the session's attributes
     *     - firewall_contexts lists the firewall contexts whose user labels the session if there is
     *       no label_key, in order of precedence
     * @param Stage|null $stage set by the bundle during a migration
     * @param MarshallerInterface|null $marshaller that of the MarshallingSessionHandler around this
     *     handler, if any. It reveals whether a request has changed an encrypted session
     *
     * @throws InvalidArgumentException if an option is missing or invalid
     * @throws \LogicException if PHP would ignore the handler
     */
    public function __construct(
        ClientInterface $client,
        array $options,
        private readonly ?LoggerInterface $logger = null,
        private readonly ?RequestStack $requests = null,
        ?Stage $stage = null,
        private readonly ?MarshallerInterface $marshaller = null,
    ) {
        if (!isset($options['prefix'])) {
            throw new InvalidArgumentException('the option prefix is required; set it to a name that is unique to '
                . 'this application and the same in every release, such as "shop"');
        }
        if (self::isSaveHandlerEnforced()) {
            throw new \LogicException('coatcheck: PHP would ignore the session handler; '
                . 'set session.save_handler with php_value, not php_admin_value');
        }
        $this->firewallContexts = (array) ($options['firewall_contexts'] ?? []);
        unset($options['firewall_contexts']);
        $this->labelKey = (string) ($options['label_key'] ?? '');
        $options['label_key'] = self::ATTRIBUTES . '.' . ($this->labelKey ?: StoredToken::ATTRIBUTE_PREFIX . '*');
        $options['merge_keys'] = self::qualifyMergeKeys($options['merge_keys'] ?? []);
        $this->client = $stage?->adaptClient($client) ?? $client;
        $this->options = new SessionOptions($options, stage: $stage);
        $this->others = new OtherSessions($this->client, $this->options);
    }

    public function open($savePath, $sessionName): bool
    {
        // PHP does not call close() in session_reset(), nor while an exception is pending.
        $this->close();
        return parent::open($savePath, $sessionName);
    }

    /**
     * Called before read() in strict mode, so it locks and prefetches the session. The parent class
     * does too, but its prefetched data can outlive the request.
     *
     * @throws CoatcheckException if the request fails while another session is open
     */
    public function validateId(#[\SensitiveParameter] $sessionId): bool
    {
        // Treat a malformed cookie as an unknown session rather than an error.
        if (!SessionParams::isValidId($sessionId)) {
            return false;
        }
        $hasActiveSession = $this->session !== null && $this->prefetched === null;
        if ($hasActiveSession || $this->belongsToAnotherVisitor($sessionId)) {
            // PHP will not read this ID, as in session_create_id(). The active session must remain locked.
            return $this->client->sessionExists($sessionId, $this->options->prefix);
        }
        try {
            $this->prefetched = $this->openSession($sessionId);
            return $this->prefetched->data !== '';
        } catch (CoatcheckException $e) {
            // If this method threw, PHP would send a new cookie and so log the user out.
            $this->prefetched = $e;
            return true;
        }
    }

    /**
     * The parent class destroys a session when its data is empty, and otherwise calls doWrite().
     *
     * @throws CoatcheckException if the request fails
     */
    public function write(#[\SensitiveParameter] $sessionId, $data): bool
    {
        if (!SessionParams::isValidId($sessionId)) {
            $e = ExceptionFactory::create(RefusedException::class, 'the ID is empty or malformed', ['reason' => Reason::INVALID_ID]);
            return $this->handleRejectedWrite($this->createSession($sessionId), $data, $e);
        }
        $session = $this->findSession($sessionId);
        $mayBeForgotten = $session === null && $this->others->rejectsUnknownIds();
        if ($mayBeForgotten && ($this->isOutsideRequest() || $this->belongsToAnotherVisitor($sessionId))) {
            return $this->handleRejectedWrite($this->createSession($sessionId), $data, OtherSessions::createRejection());
        }
        $denial = $session?->explainWriteDenial($data);
        if ($denial !== null) {
            $e = ExceptionFactory::create(RefusedException::class, $denial, ['reason' => Reason::READONLY]);
            return $this->handleRejectedWrite($session, $data, $e);
        }
        if ($session !== null && !$this->isOutsideRequest() && $this->belongsToAnotherVisitor($sessionId)) {
            $this->others->awaitTurn($session, $data);
        }
        if ($session?->opened()->isLocked === false && $session->data() !== '') {
            // Bypass the parent's destroy-if-empty, which is unsafe without the lock.
            return $this->doWrite($sessionId, $data);
        }
        if (in_array($data, self::EMPTY_SESSIONS, true) && $session?->opened()->isLocked === true && $session->data() !== '') {
            // The parent's destroy stands in for an empty write, so it must pass the same checks. Commit
            // first, and hold the lock until the session is deleted.
            try {
                $session->commit(new SessionWrite('', keepsLock: true));
            } catch (RefusedException $e) {
                return $this->handleRejectedWrite($session, '', $e);
            }
            if ($session->isOutdated() && $session->fetchLatest()->data !== '') {
                $session->release();
                return true; // a request without the lock has saved something meanwhile
            }
        }
        $this->isWriting = true;
        try {
            return parent::write($sessionId, $data);
        } finally {
            $this->isWriting = false;
        }
    }

    /**
     * Never stores $data, because MarshallingSessionHandler passes it on without encrypting it.
     *
     * @throws CoatcheckException if the request fails
     */
    public function updateTimestamp(#[\SensitiveParameter] $sessionId, $data): bool
    {
        if (!SessionParams::isValidId($sessionId)) {
            return true;
        }
        $session = $this->findOrFetchSession($sessionId);
        if (!$session->isOwnedByProcess()) {
            return true; // the parent process refreshes the TTL
        }
        if ($session->data() !== '') {
            return $this->save($session, $session->data());
        }
        // PHP 8.6 calls this method instead of write() for a session that is still empty.
        return $data !== '' || $this->write($sessionId, '');
    }

    /** Returns why the session was not saved, such as "conflict", or null. */
    public function lastError(): ?string
    {
        return $this->lastError;
    }

    /** @throws CoatcheckException if the request fails */
    public function destroy(#[\SensitiveParameter] $sessionId): bool
    {
        if (RequestContext::isDecodingAborted()) {
            $this->warn('Preserved session', $sessionId, 'a fatal error occurred while decoding it');
            return true;
        }
        return parent::destroy($sessionId);
    }

    /**
     * Ends all sessions with this handler's prefix. Requests that are using one cannot save it.
     *
     * @throws CoatcheckException if the request fails, or the sessions belong to another Unix user
     */
    public function clear(): void
    {
        $ended = $this->client->call('session.end', ['prefix' => $this->options->prefix, 'own_user' => true, 'all' => true]);
        if ($ended === 0) {
            // The daemon reports sessions that are out of this user's reach only to a search by label.
            (new UserSessions($this->client, $this->options->prefix, self::class, stage: $this->options->stage))->list();
        }
    }

    /** Releases the lock when nothing was written. */
    public function close(): bool
    {
        $e = $this->session?->release();
        if ($e !== null) {
            $this->warn('Failed to unlock session', $this->session->id, $e->getMessage());
        }
        $this->session = null;
        $this->prefetched = null;
        return true;
    }

    /** The daemon removes expired sessions itself. */
    public function gc($maxlifetime): int|false
    {
        return 0;
    }

    /** @internal */
    public function findSession(#[\SensitiveParameter] string $id): ?ManagedSession
    {
        return $this->session?->id === $id ? $this->session : $this->others->find($id);
    }

    protected function doRead(#[\SensitiveParameter] string $sessionId): string
    {
        if (!SessionParams::isValidId($sessionId)) {
            return '';
        }
        if ($this->belongsToAnotherVisitor($sessionId)) {
            $this->lastError = null;
            return $this->readWithoutLock($this->recallSession($sessionId))->data;
        }
        $prefetched = $this->session?->id === $sessionId ? $this->prefetched : null;
        $this->prefetched = null;
        if ($prefetched instanceof CoatcheckException) {
            throw $prefetched;
        }
        return ($prefetched ?? $this->openSession($sessionId))->data;
    }

    protected function doWrite(#[\SensitiveParameter] string $sessionId, string $data): bool
    {
        return $this->save($this->findOrFetchSession($sessionId), $data);
    }

    protected function doDestroy(#[\SensitiveParameter] string $sessionId): bool
    {
        if (!SessionParams::isValidId($sessionId)) {
            return true;
        }
        $session = $this->findSession($sessionId);
        $session = $session?->isOwnedByProcess() ? $session : null;
        if ($this->isWriting && $session !== null && ($session->opened()->data === '' || !$session->opened()->isLocked)) {
            return true; // whatever is stored by now is another request's
        }
        ($session ?? $this->createSession($sessionId))->destroy();
        if ($session === $this->session) {
            $this->session = null;
        }
        return true;
    }

    /** Symfony registers the handler later, and PHP then reports success even under php_admin_value. */
    private static function isSaveHandlerEnforced(): bool
    {
        $current = (string) ini_get('session.save_handler');
        $wouldFailAnyway = $current === 'user' || headers_sent() || session_status() !== PHP_SESSION_NONE;
        // This changes nothing. ini_get_all() would sort all of PHP's settings in every request.
        return !$wouldFailAnyway && function_exists('ini_set') && ini_set('session.save_handler', $current) === false;
    }

    private function openSession(#[\SensitiveParameter] string $id): SessionOpenResult
    {
        $isOutsideRequest = $this->isOutsideRequest();
        if ($this->session?->id !== $id || !$this->session->isOwnedByProcess()) {
            $this->close(); // releases an ID that strict mode rejected
            $this->session = $isOutsideRequest ? $this->recallSession($id) : $this->createSession($id);
        }
        $opened = $isOutsideRequest ? $this->readWithoutLock($this->session) : $this->session->open($this->selectLockingMode());
        if ($this->session->shouldLogLockTimeout()) {
            $this->logLockTimeout($id, $opened);
        }
        $this->lastError = null;
        return $opened;
    }

    /** If locking is off, a write after this read must win, even if the session was destroyed before. */
    private function readWithoutLock(ManagedSession $session): SessionOpenResult
    {
        return $this->options->locking === SessionOptions::UNLOCKED ? $this->others->readAfresh($session) : $this->others->read($session);
    }

    private function isOutsideRequest(): bool
    {
        // Under a web server, code before or after the kernel is part of the request too.
        return Process::isCli() && $this->requests !== null && $this->requests->getMainRequest() === null;
    }

    /** Reports whether the application is calling the handler with an ID that is not the request's own. */
    private function belongsToAnotherVisitor(#[\SensitiveParameter] string $id): bool
    {
        if ($this->session?->id === $id) {
            return false;
        }
        $request = $this->requests?->getMainRequest();
        /** @psalm-suppress TooManyArguments Symfony 5.4 reads the argument with func_get_arg() */
        $ownId = $request?->hasSession(true) ? $request->getSession()->getId() : session_id();
        $isVisitorKnown = $this->requests !== null || $ownId !== '';
        // A decorator may have changed the ID that PHP asked for.
        return $isVisitorKnown && $id !== $ownId && !RequestContext::isStartingSession();
    }

    /** Returns the session as this process last read it without the lock, or a new one. */
    private function recallSession(#[\SensitiveParameter] string $id): ManagedSession
    {
        $earlier = $this->others->find($id);
        return $earlier?->isOwnedByProcess() ? $earlier : $this->createSession($id);
    }

    private function selectLockingMode(): string
    {
        $request = $this->requests?->getMainRequest();
        // A route can override the locking mode with the _session_locking attribute.
        return SessionOptions::parseLockingMode($request?->attributes->get('_session_locking') ?? $this->options->locking);
    }

    /** MigratingSessionHandler writes without reading first, but a write needs a fencing token. */
    private function findOrFetchSession(#[\SensitiveParameter] string $id): ManagedSession
    {
        $session = $this->findSession($id);
        if ($session === null) {
            $session = $this->createSession($id);
            $session->open(SessionOptions::MERGE);
        }
        return $session;
    }

    private function save(ManagedSession $session, string $data): bool
    {
        try {
            $session->save($data, $this->findLabel($session), $this->isBookkeeping($session, $data));
            return true;
        } catch (RefusedException $e) {
            return $this->handleRejectedWrite($session, $data, $e);
        }
    }

    /**
     * Takes the label from $_SESSION, because a decorator may have encrypted the serialized data.
     * Returns null, which keeps the stored label, if the label cannot be determined.
     */
    private function findLabel(ManagedSession $session): ?string
    {
        if (session_status() !== PHP_SESSION_ACTIVE || session_id() !== $session->id) {
            return null;
        }
        return $this->deriveLabel($session->id, $_SESSION ?? []);
    }

    /**
     * @internal
     *
     * @param array<mixed> $bags the contents of $_SESSION
     */
    public function deriveLabel(#[\SensitiveParameter] string $id, #[\SensitiveParameter] array $bags): ?string
    {
        $attributes = (array) ($bags[self::ATTRIBUTES] ?? []);
        if ($this->labelKey !== '') {
            return SessionLabel::find($attributes, $this->labelKey);
        }
        $label = $this->firewallContexts === [] ? null : '';
        foreach ($this->firewallContexts as $context) {
            try {
                $identifier = StoredToken::findUserIdentifier($attributes, $context);
            } catch (\UnexpectedValueException $e) {
                // Not warn(): an error handler that throws would lose the write.
                $this->logger?->warning(self::formatWarning('Failed to label session', $id, $e->getMessage()));
                $label = null;
                continue;
            }
            if ($identifier !== null) {
                return SessionLabel::of($identifier);
            }
        }
        return $label;
    }

    /** @internal */
    public function createSession(string $id): ManagedSession
    {
        return new ManagedSession($this->client, $id, $this->options, reportUnpersisted: $this->reportUnpersisted(...));
    }

    /** Raises no PHP warning, which an error handler may turn into an exception. */
    private function reportUnpersisted(CoatcheckException $e): void
    {
        $message = 'The end or the new ID of a session may not survive a restart: ' . $e->getMessage();
        $this->logger === null ? Process::logError("coatcheck: $message") : $this->logger->error($message);
    }

    /**
     * Turns attribute paths into paths of $_SESSION, and adds the bags that Symfony maintains.
     *
     * @return list<string>
     */
    private static function qualifyMergeKeys(mixed $attributePaths): array
    {
        preg_match_all('/(?:\\\\.|[^,])+/s', SessionOptions::joinMergeKeys($attributePaths), $matches);
        $paths = array_map(static fn (string $path) => self::ATTRIBUTES . '.' . trim($path), $matches[0]);
        return ['_sf2_meta', '_symfony_flashes.*', ...$paths];
    }

    /** Reports whether $data changes nothing but the time of the session's last use. */
    private function isBookkeeping(ManagedSession $session, string $data): bool
    {
        if ($session->data() === '' || $data === '') {
            return $session->data() === $data;
        }
        $versions = [$session->data(), $data];
        if ($this->marshaller !== null) {
            try {
                $versions = array_map($this->marshaller->unmarshall(...), $versions);
            } catch (\Exception) {
                return false; // the application has called the handler with data of its own
            }
        }
        [$before, $after] = $versions;
        if (!is_string($before) || !is_string($after)) {
            return false;
        }
        // More than one match means that the application's data imitates the metadata.
        return $before === $after || (
            preg_replace(self::LAST_USED_PATTERN, '', $before) === preg_replace(self::LAST_USED_PATTERN, '', $after, count: $matches)
            && $matches === 1
        );
    }

    private function handleRejectedWrite(ManagedSession $session, string $data, RefusedException $e): bool
    {
        $isBookkeeping = $session->opened() !== null && $this->isBookkeeping($session, $data);
        if ($isBookkeeping || $this->options->stage?->toleratesRejection($e->getReason())) {
            return true;
        }
        $this->lastError = ManagedSession::errorCode($e);
        $this->warn('Failed to write session', $session->id, $e->getMessage());
        return false;
    }

    /** Raises no PHP warning, because the error handler may throw, and the request must continue. */
    private function logLockTimeout(string $id, SessionOpenResult $opened): void
    {
        $holder = $opened->holder ?? [];
        $message = self::formatWarning('Failed to lock session', $id, sprintf(
            'timed out after %.1f s; pid %d (%s) has held the lock for %.1f s. Continuing %s',
            $opened->waitedSeconds,
            $holder['pid'] ?? 0,
            $holder['route'] ?? '',
            ($holder['held_ms'] ?? 0) / 1000,
            $this->options->lockFailure === 'readonly'
                ? 'in read-only mode'
                : 'without the lock; the write will fail if the session changes in the meantime',
        ));
        if ($this->logger !== null) {
            $this->logger->warning($message);
        } elseif (RequestContext::claimLogLine('lock timeout')) {
            Process::logError("coatcheck: $message");
        }
    }

    private function warn(string $summary, string $id, string $reason): void
    {
        $message = self::formatWarning($summary, $id, $reason);
        if ($this->logger === null) {
            trigger_error("coatcheck: $message", E_USER_WARNING);
        } else {
            $this->logger->warning($message);
        }
    }

    /** Names the session's handle rather than its ID, which is a credential. */
    private static function formatWarning(string $summary, string $id, string $reason): string
    {
        return sprintf('%s %s: %s.', $summary, SessionHandle::of($id), $reason);
    }
}
