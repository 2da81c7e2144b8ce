<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Migration\Stage;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\RefusedException;

/**
 * The sessions of one site that carry a label, typically the logins of one user. Obtain it from
 * fromExtension() or from a package's session handler, which know the site's namespace.
 *
 * A request that is still using an ended session cannot save it. If the site's sessions are evidently
 * under another Unix user or namespace, list(), endOthers() and endAll() throw a RefusedException.
 */
final class UserSessions
{
    /** @var array{prefix: string, own_user: true, label: string} */
    private readonly array $filter;

    /**
     * @param string $currentId the session of this request; empty if there is none
     * @param string $labelKey the key path at which imported sessions have their label; empty to miss
     *     those that no request has used yet
     * @param string|null $format php, php_serialize or json; by default session.serialize_handler
     * @param Stage|null $stage null unless the site is migrating
     * @param (\Closure(bool): void)|null $beforeLogout revokes what would log the user in again. It is told
     *     whether the current session stays
     *
     * @throws \ValueError if the label is empty
     */
    public function __construct(
        private readonly ClientInterface $client,
        string $prefix,
        string $label,
        #[\SensitiveParameter] private readonly string $currentId = '',
        private readonly string $labelKey = '',
        private readonly ?string $format = null,
        private readonly ?Stage $stage = null,
        private readonly ?\Closure $beforeLogout = null,
    ) {
        if ($label === '') {
            throw new \ValueError('The label must not be empty');
        }
        // Send the prefix even if it is empty, or the filter would match other sites' sessions.
        $this->filter = ['prefix' => $prefix, 'own_user' => true, 'label' => $label];
    }

    /**
     * Returns the sessions with a label of a site that has session.save_handler = coatcheck. It uses
     * the socket and the namespace that session_start() would; the session need not be started. Under
     * coatcheck_migration, it misses the sessions that only the old store has.
     *
     * @throws \ValueError if the label is empty, or the session settings are invalid
     * @throws \Error if the extension is not the session save handler
     */
    public static function fromExtension(string $label): self
    {
        if (!extension_loaded('coatcheck')) {
            throw new \Error('The coatcheck extension is not loaded');
        }
        $settings = coatcheck_session_settings();
        $client = Client::connect('unix://' . rawurlencode($settings['socket']), [
            'connect_timeout' => $settings['connect_timeout_ms'] / 1000,
            'timeout' => $settings['timeout_ms'] / 1000,
        ]);
        $isMigrating = strtolower((string) ini_get('session.save_handler')) === 'coatcheck_migration';
        $stage = $isMigrating ? Stage::tryFrom((string) ini_get('coatcheck.migration_stage')) : null;
        return new self($client, $settings['prefix'], $label, (string) session_id(), $settings['label_key'] ?? '', stage: $stage);
    }

    /**
     * Lists up to 1,000 sessions, in no particular order. `size` is in bytes.
     *
     * @return list<array{handle: string, current: bool, locked: bool, size: int, ttl_ms: int}>
     *
     * @throws CoatcheckException if the request fails
     */
    public function list(): array
    {
        $current = SessionHandle::of($this->currentId);
        return array_map(static fn (array $session): array => [
            'handle' => $session['handle'],
            'current' => $session['handle'] === $current,
            'locked' => $session['locked'],
            'size' => $session['size'],
            'ttl_ms' => $session['ttl_ms'],
        ], $this->search('server.sessions') ?? []);
    }

    /**
     * Ends one session. The handle may be untrusted input: sessions with another label are safe.
     *
     * @return bool false if no session with the label has this handle
     *
     * @throws CoatcheckException if the request fails
     */
    public function end(string $handle): bool
    {
        return strlen($handle) === SessionHandle::LENGTH
            && $this->search('session.end', ['handle' => $handle]) > 0;
    }

    /**
     * Ends all sessions except the current one, and returns how many were ended.
     *
     * @throws CoatcheckException if the request fails
     */
    public function endOthers(): int
    {
        $this->beforeLogout?->__invoke(true);
        return $this->search('session.end', ['except' => $this->currentId]) ?? 0;
    }

    /**
     * Ends all sessions including the current one, and returns how many were ended.
     *
     * @throws CoatcheckException if the request fails
     */
    public function endAll(): int
    {
        $this->beforeLogout?->__invoke(false);
        return $this->search('session.end') ?? 0;
    }

    /**
     * @param array<string, string> $params
     * @return mixed null if a trial has no sessions in coatcheck yet, which the daemon takes for a mistake
     */
    private function search(string $method, array $params = []): mixed
    {
        if ($this->labelKey !== '') {
            $params += ['label_key' => $this->labelKey, 'format' => $this->format ?? (string) ini_get('session.serialize_handler')];
        }
        try {
            return $this->client->call($method, $this->filter + $params);
        } catch (RefusedException $rejection) {
            if ($this->stage !== Stage::Trial || !in_array($rejection->getReason(), [Reason::NOT_OWNER, Reason::WRONG_NAMESPACE], true)) {
                throw $rejection;
            }
            $this->stage->log("failed to find a user's sessions in coatcheck: {$rejection->getMessage()}");
            return null;
        }
    }
}
