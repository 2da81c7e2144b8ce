<?php

declare(strict_types=1);

namespace Coatcheck\Session;

use Coatcheck\Client\Client;
use Coatcheck\Client\Exception\CoatcheckException;
use Coatcheck\Client\Exception\RequestFailed;
use Coatcheck\Client\HeldSession;
use Coatcheck\Client\OpenedSession;
use Coatcheck\Client\Regeneration;
use Coatcheck\Client\Script;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\UserSessions;

/**
 * Keeps $_SESSION in coatcheck on hosts that cannot load the extension.
 *
 * PHP calls the methods in this order:
 *
 *     open -> [create_sid | validateId] -> read -> ... -> write | updateTimestamp -> close
 *
 * After session_destroy(), PHP calls destroy instead of write. After session_abort() and with
 * read_and_close, it does not write. In session_reset(), it calls open a second time without close.
 *
 * A request with a lock takes two round trips: read takes the lock and fetches the data, and write
 * stores the data and releases the lock.
 *
 * - If a session cannot be read, read fails with a warning that has the reason. PHP never gets an
 *   empty session instead.
 * - A write sends the fence of its read. If the daemon refuses it, nothing was stored and the lock
 *   is released. The warning has the reason.
 * - The lock ends with the process, also when it is killed, and with the request at the latest.
 * - Only the process that took a lock releases it. A forked child neither releases nor stores.
 * - Every method can be called again. A second write or close does no harm.
 */
final class Handler implements
    \SessionHandlerInterface,
    \SessionIdInterface,
    \SessionUpdateTimestampHandlerInterface
{
    /**
     * How many new ids are tried. A second attempt already means that the random source is broken.
     */
    private const SID_ATTEMPTS = 3;

    private ?Client $client = null;
    private ?Settings $settings = null;
    private bool $isOpen = false;

    /** The session that PHP has open; null before it reads one. */
    private ?HeldSession $session = null;

    /** The id that create_sid has just created. No session has it. */
    private string $freshId = '';

    private ?string $lastError = null;

    /** The answer that validateId or create_sid has already received, for the read that follows. */
    private OpenedSession|RequestFailed|null $ahead = null;

    /**
     * @param array<string, mixed> $options see Settings
     *
     * @throws CoatcheckException when an option is invalid
     */
    public function __construct(private readonly array $options = [])
    {
        $this->connect(new Settings($options));
    }

    public function open(string $path, string $name): bool
    {
        ActiveHandler::set($this);
        if ($this->session?->isRegenerating()) {
            return true;
        }
        $this->close(); // after session_reset(); otherwise this request waits for itself
        try {
            $this->connect(Settings::withSavePath($this->options, $path));
        } catch (CoatcheckException $problem) {
            Warnings::raise("coatcheck: session.save_path: {$problem->getMessage()}");
            return false;
        }
        $this->lastError = null;
        return $this->isOpen = true;
    }

    public function close(): bool
    {
        if ($this->session?->isRegenerating()) {
            return true; // the old session and its lock are kept until PHP reads the new ID
        }
        if ($this->session !== null) {
            $this->attempt($this->session->id, 'write', $this->session->saveEmptyIfNew(...));
        }
        $this->session?->release();
        $this->session = null;
        $this->isOpen = false;
        $this->ahead = null;
        $this->freshId = '';
        return true;
    }

    public function read(string $id): string|false
    {
        if (!$this->isOpen || !$this->check($id)) {
            return false;
        }
        if ($this->session?->isRegenerating() && $this->session->id !== $id) {
            $regenerate = fn () => $this->session->finishRegeneration($id);
            return $this->attempt($this->session->id, 'regenerate', $regenerate) ? '' : false;
        }
        $opened = $this->takeAhead($id) ?? $this->openNow($id);
        if ($opened instanceof RequestFailed) {
            Warnings::notRead($this->settings->socket, $id, $opened);
            return false;
        }
        if ($this->session->lacksLock()) {
            $policy = $this->settings->session->lockFailure;
            Warnings::busy($this->settings->socket, $id, $opened->waitedSeconds, $opened->holder, $policy);
        }
        if (filter_var(ini_get('session.use_strict_mode'), FILTER_VALIDATE_BOOL)) {
            $this->session->reserveId(); // or the next request would get yet another cookie
        }
        return $opened->data;
    }

    public function write(string $id, string $data): bool
    {
        if (!$this->isOpen || !$this->check($id)) {
            return false;
        }
        if ($this->session?->id !== $id) {
            return $this->writeOther($id, $data);
        }
        $refusal = $this->session->refusal($data);
        if ($refusal !== null) {
            $this->lastError = 'readonly';
            $this->warn($id, 'failed to write', $refusal);
            return false;
        }
        if (Script::isRegeneratingId()) {
            return $this->beginRegeneration(Regeneration::Copy, $data);
        }
        return $this->save($this->session, $data);
    }

    public function updateTimestamp(string $id, string $data): bool
    {
        if ($this->session?->id !== $id) {
            return $this->write($id, $data);
        }
        // In a forked child, the parent process extends the lifetime.
        return !$this->session->isOurs() || $this->write($id, $this->session->data);
    }

    public function destroy(string $id): bool
    {
        if (!$this->isOpen || !$this->check($id)) {
            return false;
        }
        if (Script::wasCutOff()) {
            $this->warn($id, 'did not destroy', 'a fatal error interrupted decoding; check memory_limit');
            return true;
        }
        if ($this->session?->id === $id && Script::isRegeneratingId()) {
            return $this->beginRegeneration(($_SESSION ?? null) === [] ? Regeneration::Discard : Regeneration::Move);
        }
        $session = $this->session?->id === $id ? $this->session : $this->held($id);
        return $this->attempt($id, 'destroy', $session->destroy(...));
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
        if (!$this->isOpen || !self::isValidId($id) || $id === $this->freshId) {
            return false;
        }
        if (($this->ahead !== null && $this->session?->id === $id) || $this->exists($id, true)) {
            return true;
        }
        $this->closeAhead();
        return false;
    }

    public function create_sid(): string // phpcs:ignore PSR1.Methods.CamelCapsMethodName
    {
        for ($attempt = 0; $attempt < self::SID_ATTEMPTS; $attempt++) {
            $id = session_create_id();
            if ($id !== false && (!$this->isOpen || !$this->exists($id, false))) {
                return $this->freshId = $id;
            }
            $this->closeAhead();
        }
        throw new \RuntimeException('coatcheck: PHP makes session ids that exist already; its random source is broken');
    }

    /**
     * Labels the current session, as the extension's coatcheck_session_label() does. A site can
     * then list and end all sessions of a user: see userSessions().
     * The label is sent with the next write, and follows the session to a new id.
     *
     * @param string $label up to 255 bytes, such as user:42; empty removes it
     * @return bool false when there is no session that this request can write
     */
    public function label(string $label): bool
    {
        if ($this->session?->opened?->isEnded !== false || !$this->session->isOurs() || $this->session->isReadonly) {
            return false;
        }
        $this->session->setLabel($label);
        return true;
    }

    /**
     * Returns the lock of the current session, in the form of the extension's
     * coatcheck_session_info(); null without a session.
     *
     * @return array{locked: bool}|null
     */
    public function info(): ?array
    {
        $opened = $this->session?->opened;
        return $opened === null ? null : ['locked' => $this->session->confirmLock()];
    }

    /**
     * Returns this site's sessions with a label. The session does not have to be started.
     *
     * @throws \ValueError if the label is empty or too long, or session.save_path is invalid
     */
    public function userSessions(string $label): UserSessions
    {
        if (session_status() !== PHP_SESSION_ACTIVE) {
            try {
                $this->connect(Settings::withSavePath($this->options, (string) session_save_path()));
            } catch (CoatcheckException $problem) {
                throw new \ValueError("coatcheck: session.save_path: {$problem->getMessage()}", 0, $problem);
            }
        }
        return new UserSessions($this->client, $this->settings->session->prefix, $label, (string) session_id());
    }

    /** Keeps the client and its connection if the new settings lead to the same daemon. */
    private function connect(Settings $settings): void
    {
        if ($this->client === null || !$settings->reachAs($this->settings)) {
            $this->client = Client::connect($settings->socket, $settings->connection);
        }
        $this->settings = $settings;
    }

    /**
     * Tells whether there is a session with this id. If none is open yet, PHP reads this one next:
     * so it is opened now, and read needs no request of its own.
     *
     * If the daemon cannot be asked, this function returns $ifUnknown and keeps the failure for
     * read, which then fails. In strict mode, "false" would make PHP send a new cookie, and a short
     * outage would log all users out.
     */
    private function exists(string $id, bool $ifUnknown): bool
    {
        if ($this->session === null) {
            $this->ahead = $this->openNow($id);
            return $this->ahead instanceof OpenedSession ? $this->ahead->isFound || $this->ahead->isEnded : $ifUnknown;
        }
        try {
            return $this->client->sessionExists($id, $this->settings->session->prefix);
        } catch (RequestFailed $failure) {
            $this->ahead = $failure;
            return $ifUnknown;
        }
    }

    /** Closes a session that exists() has opened and that PHP will not read. */
    private function closeAhead(): void
    {
        if ($this->ahead !== null) {
            $this->ahead = null;
            $this->session?->release();
            $this->session = null;
        }
    }

    private function takeAhead(string $id): OpenedSession|RequestFailed|null
    {
        $ahead = $this->ahead;
        $this->ahead = null;
        return $ahead instanceof RequestFailed || $this->session?->id === $id ? $ahead : null;
    }

    private function openNow(string $id): OpenedSession|RequestFailed
    {
        if ($this->session?->id !== $id) {
            $this->session?->release();
            $this->session = $this->held($id);
        }
        try {
            return $this->session->open();
        } catch (RequestFailed $failure) {
            return $failure;
        }
    }

    private function held(string $id): HeldSession
    {
        return new HeldSession($this->client, $id, $this->settings->session);
    }

    private function save(HeldSession $session, string $data): bool
    {
        $step = $session->isUnchanged($data) ? 'refresh' : 'write';
        return $this->attempt($session->id, $step, static fn () => $session->save($data));
    }

    private function beginRegeneration(Regeneration $regeneration, ?string $data = null): bool
    {
        $begin = fn () => $this->session->beginRegeneration($regeneration, $data);
        return $this->attempt($this->session->id, 'regenerate', $begin);
    }

    /** Runs an operation and reports its failure as a warning. */
    private function attempt(string $id, string $step, \Closure $operation): bool
    {
        try {
            $operation();
        } catch (RequestFailed $failure) {
            $this->lastError = HeldSession::errorCode($failure);
            Warnings::failed($this->settings->socket, $id, $step, $failure);
            return false;
        }
        return true;
    }

    /**
     * Writes a session that was not read. It first gets the fence, without a lock. The current
     * session keeps its own fence and lock.
     */
    private function writeOther(string $id, string $data): bool
    {
        $other = $this->held($id);
        try {
            $other->open(SessionOptions::MERGE);
        } catch (RequestFailed $failure) {
            $this->warn($id, 'failed to write', Warnings::cause($this->settings->socket, $failure));
            return false;
        }
        return $this->save($other, $data);
    }

    private function check(string $id): bool
    {
        if (self::isValidId($id)) {
            return true;
        }
        Warnings::raise("coatcheck at {$this->settings->socket}: invalid session ID: expected 1 to 256 "
            . 'characters from A-Z, a-z, 0-9, "-" and ","');
        return false;
    }

    private function warn(string $id, string $what, string $why): void
    {
        Warnings::session($this->settings->socket, $id, $what, $why);
    }

    /** The same rule as in PHP's files handler. */
    private static function isValidId(string $id): bool
    {
        return preg_match('/^[A-Za-z0-9,-]{1,256}$/D', $id) === 1;
    }
}
