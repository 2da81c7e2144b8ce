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
 * Sessions in the daemon, with locks. A request holds its session from the read to the write. Other
 * requests of the session wait in the daemon, first in first out. This takes two round trips: the
 * read takes the lock, and the write releases it.
 *
 * A write is refused when the session was destroyed or given to another request since the read.
 * Nothing is overwritten, and the log has the reason. A failed read is an exception, never an empty
 * session. When the process dies, its lock is free at once.
 */
final class CoatcheckSessionHandler extends AbstractSessionHandler
{
    private SessionOptions $options;

    /** @var array<string, mixed> the options as configured */
    private readonly array $config;

    /**
     * The session that was read last. It is kept after its write, because PHP repeats an
     * interrupted write. The second write has the same fence and cannot overwrite another request's
     * data.
     */
    private ?ManagedSession $session = null;
    private bool $isWriting = false;
    private ?string $lastError = null;

    /**
     * @param array<string, mixed> $options see SessionOptions. Without a prefix, the namespace is
     *     the non-default directory in PHP's session.save_path, or else the option save_path.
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
     * In strict mode PHP calls this first. The answer comes from a read, so the lock is taken here.
     *
     * @throws CoatcheckException if the request fails
     */
    public function validateId(#[\SensitiveParameter] $sessionId): bool
    {
        // An invalid id in a cookie counts as unknown. It must not cause an error page.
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
            $this->close(); // the session of an id that strict mode refused
        }
        $data = parent::read($sessionId);
        // After strict mode has refused an id, the parent class answers for the new id without
        // reading.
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
        $refusal = $session?->explainWriteDenial($data);
        if ($refusal !== null) {
            return $this->refuse($session, $data, ExceptionFactory::create(RefusedException::class, $refusal, ['reason' => 'readonly']));
        }
        if ($session !== null && RequestContext::isRegeneratingId()) {
            return $this->beginRegeneration(Regeneration::Copy, $data);
        }
        if ($session?->opened->isEnded || ($session?->opened->isLocked === false && $session->data !== '')) {
            // Without the lock, the parent class would destroy what other requests are writing.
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
        // In a forked child, the parent process extends the lifetime.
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
            $this->warn($sessionId, 'is kept: a fatal error ended the request while PHP decoded it');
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
        } catch (CoatcheckException $failure) {
            $this->warn($this->session->id, "is not written: {$failure->getMessage()}");
        }
        $failure = $this->session?->release();
        if ($failure !== null) {
            $this->warn($this->session->id, "is not released: {$failure->getMessage()}");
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
            $this->session = $this->held($sessionId);
        }
        // A route can have an option of its own, in the request's attribute _session_locking.
        $own = $this->requests?->getMainRequest()?->attributes->get('_session_locking');
        $opened = $this->session->open($own === null ? null : SessionOptions::parseLockingMode($own));
        if ($this->session->lacksLock()) {
            $this->warnOfContention($sessionId, $opened);
        }
        $this->lastError = null;
        $this->keepBrowserCookie($opened->isEnded);
        return $opened->data;
    }

    protected function doWrite(#[\SensitiveParameter] string $sessionId, string $data): bool
    {
        $session = $this->session;
        if ($session?->id !== $sessionId) {
            // MigratingSessionHandler writes without a read before.
            $session = $this->held($sessionId);
            $session->open(SessionOptions::MERGE);
        }
        try {
            $session->save($data);
            return true;
        } catch (RefusedException $refused) {
            return $this->refuse($session, $data, $refused);
        }
    }

    protected function doDestroy(#[\SensitiveParameter] string $sessionId): bool
    {
        $session = $this->session?->id === $sessionId && $this->session->isOwnedByProcess() ? $this->session : null;
        if ($this->isWriting && $session !== null) {
            // Any request may destroy a session, but only one that may still write can write it
            // empty. The lock is kept until the session is deleted.
            try {
                $session->commit('', false);
            } catch (RefusedException $refused) {
                return $this->refuse($session, '', $refused);
            }
        }
        ($session ?? $this->held($sessionId))->destroy();
        if ($session !== null) {
            $this->session = null;
        }
        return true;
    }

    private function held(string $id): ManagedSession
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
        } catch (RefusedException $refusal) {
            $this->lastError = ManagedSession::errorCode($refusal);
            $this->warn($this->session->id, "is not regenerated: {$refusal->getMessage()}");
            return false;
        }
    }

    private function finishRegeneration(#[\SensitiveParameter] string $newId): void
    {
        try {
            $this->session->finishRegeneration($newId);
        } catch (CoatcheckException $failure) {
            $this->keepBrowserCookie(true);
            $this->close();
            throw $failure;
        }
    }

    private function keepBrowserCookie(bool $keep): void
    {
        $this->requests?->getMainRequest()?->attributes->set(StaleCookieListener::KEEP_COOKIE, $keep);
    }

    /** Reports a refused write, unless it changed only the timestamps that Symfony maintains. */
    private function refuse(ManagedSession $session, string $data, RefusedException $refusal): bool
    {
        [$before, $after] = preg_replace('/_sf2_meta(\||";)a:3:\{[^{}]*\}/', '', [$session->data, $data]);
        if ($before === $after && $session->opened !== null) {
            return true;
        }
        $this->lastError = ManagedSession::errorCode($refusal);
        $this->warn($session->id, "is not written: {$refusal->getMessage()}");
        return false;
    }

    private function warnOfContention(string $id, SessionOpenResult $opened): void
    {
        $holder = $opened->holder ?? [];
        $this->warn($id, sprintf(
            'is not locked: after %.1f s of waiting, pid %d (%s) had held it for %.1f s; this request continues, and %s',
            $opened->waitedSeconds,
            $holder['pid'] ?? 0,
            $holder['script'] ?? '',
            ($holder['held_ms'] ?? 0) / 1000,
            $this->options->lockFailure === 'readonly' ? 'its changes will be dropped' : 'can write only if the session stays unchanged',
        ));
    }

    /** A session ID is a credential, so the log has its handle. */
    private function warn(string $id, string $what): void
    {
        $message = sprintf('The session %s %s.', SessionHandle::of($id), $what);
        if ($this->logger === null) {
            trigger_error("coatcheck: $message", E_USER_WARNING);
        } else {
            $this->logger->warning($message);
        }
    }
}
