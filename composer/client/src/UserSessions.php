<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Exception as CoatcheckException;

/**
 * The sessions of one site that carry a label, typically the logins of one user. Obtain it from
 * fromExtension() or from a package's session handler, which know the site's namespace.
 *
 * A request that is still using an ended session cannot save it.
 */
final class UserSessions
{
    /** @var array{prefix: string, own_user: true, label: string} */
    private readonly array $filter;

    /**
     * @param string $currentId the session of this request; empty if there is none
     *
     * @throws \ValueError if the label is empty
     */
    public function __construct(
        private readonly ClientInterface $client,
        string $prefix,
        string $label,
        #[\SensitiveParameter] private readonly string $currentId = '',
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
     * coatcheck_migration, it covers only coatcheck, and not the old store.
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
        return new self($client, $settings['prefix'], $label, (string) session_id());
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
        ], $this->client->call('server.sessions', $this->filter));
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
            && $this->client->call('session.end', $this->filter + ['handle' => $handle]) > 0;
    }

    /**
     * Ends all sessions except the current one, and returns how many were ended.
     *
     * @throws CoatcheckException if the request fails
     */
    public function endOthers(): int
    {
        return $this->client->call('session.end', $this->filter + ['except' => $this->currentId]);
    }

    /**
     * Ends all sessions including the current one, and returns how many were ended.
     *
     * @throws CoatcheckException if the request fails
     */
    public function endAll(): int
    {
        return $this->client->call('session.end', $this->filter);
    }
}
