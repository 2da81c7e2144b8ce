<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Session;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\ManagedSession;
use Coatcheck\Client\Regeneration;
use Coatcheck\Client\RequestContext;
use Coatcheck\Client\SavePath;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\SessionOpenResult;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;
use Psr\Log\LoggerInterface;
use Symfony\Component\HttpFoundation\RequestStack;
use Symfony\Component\HttpFoundation\Session\Storage\Handler\AbstractSessionHandler;

/**
 * A locking session handler. The read acquires the lock and the write releases it, so a request
 * takes two round trips. Concurrent requests to the same session wait in FIFO order.
 *
 * - A write is rejected and logged if the session was destroyed or acquired by another request
 *   since it was read.
 * - A failed read throws; it never yields an empty session.
 * - The lock is released as soon as the process exits.
 */
final class CoatcheckSessionHandler extends AbstractSessionHandler
{
    private SessionOptions $options;

    /** @var array<string, mixed> the options as configured */
    private readonly array $config;

    /**
     * The most recently read session. It is retained after the write because PHP retries an
     * interrupted write, and the retry must carry the same fencing token.
     */
    private ?ManagedSession $session = null;
    private bool $isWriting = false;
    private ?string $lastError = null;

    /**
     * @param array<string, mixed> $options see SessionOptions. Without a prefix, the namespace is
     *     the non-default directory in PHP's session.save_path, or else the option save_path.
     *
     * @throws \Coatcheck\InvalidArgumentException if an option is invalid
     */
    public function __construct(
        private readonly ClientInterface $client,
        array $options = [],
        private readonly ?LoggerInterface $logger = null,
        private readonly ?RequestStack $requests = null,
    ) {
        $options['merge_keys'] = self::qualifyMergeKeys($options['merge_keys'] ?? []);
        $this->config = $options;
        $this->selectNamespace((string) ini_get('session.save_path'));
    }

    /** @throws \Coatcheck\InvalidArgumentException if an option is invalid */
    public function open($savePath, $sessionName): bool
    {
        $this->selectNamespace($savePath);
        return parent::open($savePath, $sessionName);
    }

    private function selectNamespace(string $savePath): void
    {
        $options = $this->config;
        $fallback = $options['save_path'] ?? '';
        unset($options['save_path']);
        $directory = '';
        if (!isset($options['prefix'])) {
            $directory = SavePath::resolveDirectory($savePath) ?: SavePath::resolveDirectory($fallback) ?? $fallback;
        }
        $this->options = new SessionOptions($options, $directory);
    }

    /**
     * Called before read() in strict mode. Validation reads the session, so it acquires the lock.
     *
     * @throws CoatcheckException if the request fails
     */
    public function validateId(#[\SensitiveParameter] $sessionId): bool
    {
        // Treat a malformed cookie as an unknown session rather than an error.
        if (preg_match('/^[A-Za-z0-9,-]{1,256}$/D', $sessionId) !== 1 || $this->session?->isRegenerating()) {
            return false;
        }
        return parent::validateId($sessionId) || $this->session->opened->isEnded;
    }

    /** @throws CoatcheckException if the request fails */
    public function read(#[\SensitiveParameter] $sessionId): string
    {
        if ($this->session?->isRegenerating()) {
            $this->finishRegeneration($sessionId);
            return '';
        }
        if ($this->session?->id !== $sessionId) {
            $this->close(); // releases an ID that strict mode rejected
        }
        $data = parent::read($sessionId);
        // After strict mode rejects an ID, the parent class skips doRead() for its replacement.
        return $this->session?->id === $sessionId ? $data : $this->doRead($sessionId);
    }

    /**
     * The parent class destroys a session when its data is empty, and otherwise calls doWrite().
     *
     * @throws CoatcheckException if the request fails
     */
    public function write(#[\SensitiveParameter] $sessionId, $data): bool
    {
        $session = $this->session?->id === $sessionId ? $this->session : null;
        $denial = $session?->explainWriteDenial($data);
        if ($denial !== null) {
            $e = ExceptionFactory::create(RefusedException::class, $denial, ['reason' => 'readonly']);
            return $this->handleRejectedWrite($session, $data, $e);
        }
        if ($session !== null && RequestContext::isRegeneratingId()) {
            return $this->beginRegeneration(Regeneration::Copy, $data);
        }
        if ($session?->opened->isEnded || ($session?->opened->isLocked === false && $session->data !== '')) {
            // Bypass the parent's destroy-if-empty, which is unsafe without the lock.
            return $this->doWrite($sessionId, $data);
        }
        $this->isWriting = true;
        try {
            return parent::write($sessionId, $data);
        } finally {
            $this->isWriting = false;
        }
    }

    /** @throws CoatcheckException if the request fails */
    public function updateTimestamp(#[\SensitiveParameter] $sessionId, $data): bool
    {
        $session = $this->session;
        if ($session?->id !== $sessionId) {
            return $this->doWrite($sessionId, $data);
        }
        if ($data === '' && $session->data === '' && $session->isOwnedByProcess()) {
            // PHP 8.6 calls this method instead of write() for a session that is still empty.
            return $this->write($sessionId, $data);
        }
        // A forked child does nothing, because its parent refreshes the TTL.
        return !$session->isOwnedByProcess() || $this->doWrite($sessionId, $session->data);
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
        if ($this->session?->id === $sessionId && RequestContext::isRegeneratingId()) {
            $bags = array_diff_key($_SESSION, ['_sf2_meta' => true]);
            $isCleared = array_filter($bags, static fn (mixed $bag) => $bag !== []) === [];
            return $this->beginRegeneration($isCleared ? Regeneration::Discard : Regeneration::Move);
        }
        $this->keepBrowserCookie(false);
        return parent::destroy($sessionId);
    }

    /** Releases the lock when nothing was written. */
    public function close(): bool
    {
        if ($this->session?->isRegenerating()) {
            return true; // the old session and its lock are kept until PHP reads the new ID
        }
        try {
            $this->session?->saveEmptyIfNew();
        } catch (CoatcheckException $e) {
            $this->warn('Failed to write session', $this->session->id, $e->getMessage());
        }
        $e = $this->session?->release();
        if ($e !== null) {
            $this->warn('Failed to unlock session', $this->session->id, $e->getMessage());
        }
        $this->session = null;
        return true;
    }

    /** The daemon removes expired sessions itself. */
    public function gc($maxlifetime): int|false
    {
        return 0;
    }

    protected function doRead(#[\SensitiveParameter] string $sessionId): string
    {
        // After session_reset(), PHP reads a session that it has not closed.
        if ($this->session?->id !== $sessionId || !$this->session->isOwnedByProcess()) {
            $this->session = $this->createSession($sessionId);
        }
        // A route can override the locking mode with the _session_locking attribute.
        $mode = $this->requests?->getMainRequest()?->attributes->get('_session_locking');
        $opened = $this->session->open($mode === null ? null : SessionOptions::parseLockingMode($mode));
        if ($this->session->lacksLock()) {
            $this->warnLockTimeout($sessionId, $opened);
        }
        $this->lastError = null;
        $this->keepBrowserCookie($opened->isEnded);
        return $opened->data;
    }

    protected function doWrite(#[\SensitiveParameter] string $sessionId, string $data): bool
    {
        $session = $this->session;
        if ($session?->id !== $sessionId) {
            // MigratingSessionHandler writes without reading first.
            $session = $this->createSession($sessionId);
            $session->open(SessionOptions::MERGE);
        }
        try {
            $session->save($data);
            return true;
        } catch (RefusedException $e) {
            return $this->handleRejectedWrite($session, $data, $e);
        }
    }

    protected function doDestroy(#[\SensitiveParameter] string $sessionId): bool
    {
        $session = $this->session?->id === $sessionId && $this->session->isOwnedByProcess() ? $this->session : null;
        if ($this->isWriting && $session !== null) {
            // This destroy stands in for an empty write, so it must pass the fencing check. Commit
            // first, and hold the lock until the session is deleted.
            try {
                $session->commit('', false);
            } catch (RefusedException $e) {
                return $this->handleRejectedWrite($session, '', $e);
            }
        }
        ($session ?? $this->createSession($sessionId))->destroy();
        if ($session !== null) {
            $this->session = null;
        }
        return true;
    }

    private function createSession(string $id): ManagedSession
    {
        return new ManagedSession($this->client, $id, $this->options);
    }

    /**
     * Turns attribute paths into paths of $_SESSION, and adds the bags that Symfony maintains.
     *
     * @return list<string>
     */
    private static function qualifyMergeKeys(mixed $attributePaths): array
    {
        preg_match_all('/(?:\\\\.|[^,])+/s', SessionOptions::joinMergeKeys($attributePaths), $matches);
        $paths = array_map(static fn (string $path) => '_sf2_attributes.' . trim($path), $matches[0]);
        return ['_sf2_meta', '_symfony_flashes.*', ...$paths];
    }

    private function beginRegeneration(Regeneration $regeneration, ?string $data = null): bool
    {
        try {
            $this->session->beginRegeneration($regeneration, $data);
            return true;
        } catch (RefusedException $e) {
            $this->lastError = ManagedSession::errorCode($e);
            $this->warn('Failed to regenerate session', $this->session->id, $e->getMessage());
            return false;
        }
    }

    private function finishRegeneration(#[\SensitiveParameter] string $newId): void
    {
        try {
            $this->session->finishRegeneration($newId);
        } catch (CoatcheckException $e) {
            $this->keepBrowserCookie(true);
            $this->close();
            throw $e;
        }
    }

    private function keepBrowserCookie(bool $keep): void
    {
        $this->requests?->getMainRequest()?->attributes->set(StaleCookieListener::KEEP_COOKIE, $keep);
    }

    /** Reports a rejected write, unless it changed only the timestamps that Symfony maintains. */
    private function handleRejectedWrite(ManagedSession $session, string $data, RefusedException $e): bool
    {
        [$before, $after] = preg_replace('/_sf2_meta(\||";)a:3:\{[^{}]*\}/', '', [$session->data, $data]);
        if ($before === $after && $session->opened !== null) {
            return true;
        }
        $this->lastError = ManagedSession::errorCode($e);
        $this->warn('Failed to write session', $session->id, $e->getMessage());
        return false;
    }

    private function warnLockTimeout(string $id, SessionOpenResult $opened): void
    {
        $holder = $opened->holder ?? [];
        $this->warn('Failed to lock session', $id, sprintf(
            'timed out after %.1f s; pid %d (%s) has held the lock for %.1f s. Continuing %s',
            $opened->waitedSeconds,
            $holder['pid'] ?? 0,
            $holder['script'] ?? '',
            ($holder['held_ms'] ?? 0) / 1000,
            $this->options->lockFailure === 'readonly'
                ? 'in read-only mode'
                : 'without the lock; the write will fail if the session changes in the meantime',
        ));
    }

    /** Logs the session's handle rather than its ID, which is a credential. */
    private function warn(string $summary, string $id, string $reason): void
    {
        $message = sprintf('%s %s: %s.', $summary, SessionHandle::of($id), $reason);
        if ($this->logger === null) {
            trigger_error("coatcheck: $message", E_USER_WARNING);
        } else {
            $this->logger->warning($message);
        }
    }
}
