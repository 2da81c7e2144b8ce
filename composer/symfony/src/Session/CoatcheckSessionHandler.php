<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Session;

use Coatcheck\Client\Client;
use Coatcheck\Client\Exception\RefusedException;
use Coatcheck\Client\HeldSession;
use Coatcheck\Client\OpenedSession;
use Coatcheck\Client\SavePath;
use Coatcheck\Client\Script;
use Coatcheck\Client\SessionOptions;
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
    private ?HeldSession $session = null;
    private bool $isWriting = false;

    /**
     * @param array<string, mixed> $options see SessionOptions. Without a prefix, the namespace is
     *     the non-default directory in PHP's session.save_path, or else the option save_path.
     */
    public function __construct(
        private readonly Client $client,
        array $options = [],
        private readonly ?LoggerInterface $logger = null,
        private readonly ?RequestStack $requests = null,
    ) {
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
     */
    public function validateId(#[\SensitiveParameter] $sessionId): bool
    {
        // An invalid id in a cookie counts as unknown. It must not cause an error page.
        return preg_match('/^[A-Za-z0-9,-]{1,256}$/D', $sessionId) === 1 && parent::validateId($sessionId);
    }

    public function read(#[\SensitiveParameter] $sessionId): string
    {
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
     */
    public function write(#[\SensitiveParameter] $sessionId, $data): bool
    {
        $session = $this->session?->id === $sessionId ? $this->session : null;
        if ($session?->refusal() !== null) {
            return $this->refuse($sessionId, $session->refusal());
        }
        if ($data === '' && $session?->locking === SessionOptions::MERGE && $session->data !== '') {
            // The parent class would destroy what other requests have added.
            return $this->doWrite($sessionId, $data);
        }
        $this->isWriting = true;
        try {
            return parent::write($sessionId, $data);
        } finally {
            $this->isWriting = false;
        }
    }

    public function updateTimestamp(#[\SensitiveParameter] $sessionId, $data): bool
    {
        $session = $this->session;
        if ($session?->id !== $sessionId) {
            return $this->doWrite($sessionId, $data);
        }
        if (!$session->isOurs()) {
            return true; // the process that read the session keeps it alive
        }
        try {
            // If the record is gone, it is written again.
            return $session->commit(null) || $session->isReadonly || $session->commit($data);
        } catch (RefusedException $refused) {
            return $this->refuse($sessionId, $refused->getMessage());
        }
    }

    public function destroy(#[\SensitiveParameter] $sessionId): bool
    {
        if (Script::wasCutOff()) {
            $this->warn($sessionId, 'is kept: a fatal error ended the request while PHP decoded it');
            return true;
        }
        return parent::destroy($sessionId);
    }

    /** Releases the lock when nothing was written. */
    public function close(): bool
    {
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
        if ($this->session?->id !== $sessionId || !$this->session->isOurs()) {
            $this->session = $this->held($sessionId);
        }
        // A route can have an option of its own, in the request's attribute _session_locking.
        $own = $this->requests?->getMainRequest()?->attributes->get('_session_locking');
        $opened = $this->session->open($own === null ? null : SessionOptions::locking($own));
        if ($this->session->lacksLock()) {
            $this->warnOfContention($sessionId, $opened);
        }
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
            return $session->commit($data);
        } catch (RefusedException $refused) {
            return $this->refuse($sessionId, $refused->getMessage());
        }
    }

    protected function doDestroy(#[\SensitiveParameter] string $sessionId): bool
    {
        $session = $this->session?->id === $sessionId && $this->session->isOurs() ? $this->session : null;
        if ($this->isWriting && $session !== null) {
            // Any request may destroy a session, but only one that may still write can write it
            // empty. The lock is kept until the session is deleted.
            try {
                $session->commit('', false);
            } catch (RefusedException $refused) {
                return $this->refuse($sessionId, $refused->getMessage());
            }
        }
        ($session ?? $this->held($sessionId))->destroy();
        if ($session !== null) {
            $this->session = null;
        }
        return true;
    }

    private function held(string $id): HeldSession
    {
        return new HeldSession($this->client, $id, $this->options);
    }

    private function refuse(string $id, string $why): bool
    {
        $this->warn($id, "is not written: $why");
        return false;
    }

    private function warnOfContention(string $id, OpenedSession $opened): void
    {
        $holder = $opened->holder ?? [];
        $this->warn($id, sprintf(
            'is not locked: after %.1f s of waiting, pid %d (%s) had held it for %.1f s; this request continues, and %s',
            $opened->waitedSeconds,
            $holder['pid'] ?? 0,
            $holder['script'] ?? '',
            ($holder['held_ms'] ?? 0) / 1000,
            $this->options->lockFailure === 'readonly' ? 'its changes will be dropped' : 'the changes of both are merged',
        ));
    }

    /** Session ids are credentials, so the log has only their first characters. */
    private function warn(string $id, string $what): void
    {
        $message = sprintf('The session %s… %s.', substr($id, 0, 6), $what);
        if ($this->logger === null) {
            trigger_error("coatcheck: $message", E_USER_WARNING);
        } else {
            $this->logger->warning($message);
        }
    }
}
