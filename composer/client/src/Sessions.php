<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Exception\BusyException;
use Coatcheck\Client\Exception\RefusedException;

/**
 * Session records and their locks. The same id under two prefixes is two sessions.
 */
trait Sessions
{
    /**
     * Takes the session's lock and returns its data. Waits in the daemon for up to $waitSeconds.
     * The lock is bound to the connection. Without a token no lock is taken.
     *
     * @param string $token from Token::random(), a new one for each acquisition; a repeated request
     *     uses the same token
     * @param string $policy what happens when the session is still locked after the wait: fail
     *     throws a BusyException, unlocked and readonly return the data without the lock
     *
     * @throws BusyException with the policy fail
     */
    public function openSession(
        string $id,
        string $token = '',
        float $leaseSeconds = 30.0,
        float $waitSeconds = 0.0,
        string $policy = 'fail',
        string $prefix = '',
        ?string $script = null,
    ): OpenedSession {
        $lock = $token === '' ? [] : [
            'token' => $token,
            'lease_ms' => Duration::lifeMs($leaseSeconds, 'leaseSeconds'),
            'wait_ms' => Duration::waitMs($waitSeconds, 'waitSeconds'),
            'policy' => $policy,
        ];
        $params = self::sessionParams($id, $prefix) + $lock
            + array_filter(['script' => Script::name($script)]);
        return OpenedSession::from($this->call('session.open', $params), $this->transport->socket());
    }

    /**
     * Writes the data of a session that openSession() has read, and releases its lock in the same
     * step. With $data null it only restarts the session's lifetime. It overwrites concurrent
     * writes that were made without the lock; HeldSession detects those.
     *
     * @param int $fence from openSession()
     * @param string $token from openSession(); empty when it took no lock
     * @param string|null $label a new label for the session, such as user:42; empty removes the
     *     label, and null keeps it
     * @return bool false only when $data is null and there is no record; then nothing was released,
     *     and the caller must send the data
     *
     * @throws RefusedException when another request was granted the lock since (superseded), the
     *     session was destroyed (destroyed) or the daemon no longer knows (token_expired); nothing was
     *     overwritten
     */
    public function commitSession(
        string $id,
        int $fence,
        ?string $data,
        float $ttlSeconds,
        string $token = '',
        bool $release = true,
        string $prefix = '',
        ?string $label = null,
    ): bool {
        $params = self::sessionParams($id, $prefix, $token)
            + ['fence' => $fence, 'ttl_ms' => Duration::lifeMs($ttlSeconds, 'ttlSeconds')]
            + ($data === null ? ['touch' => true] : ['data' => $data])
            + ($release && $token !== '' ? ['release' => true] : [])
            + ($label === null ? [] : ['label' => $label]);
        return $this->call('session.commit', $params)['stored'];
    }

    /** Releases the lock and writes nothing. @return bool true when this token held the lock */
    public function releaseSession(string $id, string $token, string $prefix = ''): bool
    {
        return $this->call('session.release', self::sessionParams($id, $prefix, $token));
    }

    /** Whether $token holds the lock of the session now. */
    public function holdsSessionLock(string $id, string $token, string $prefix = ''): bool
    {
        return $this->call('session.is_locked', self::sessionParams($id, $prefix, $token));
    }

    /**
     * Deletes the session. Later writes by requests that read it before are refused. The caller
     * needs no lock; the lock of $token is released.
     *
     * @return bool true when there was a record
     */
    public function destroySession(string $id, string $token = '', string $prefix = ''): bool
    {
        return $this->call('session.destroy', self::sessionParams($id, $prefix, $token));
    }

    public function sessionExists(string $id, string $prefix = ''): bool
    {
        return $this->call('session.exists', self::sessionParams($id, $prefix));
    }

    /**
     * Releases the lock of any holder.
     *
     * @return bool true when the lock was held
     */
    public function forceReleaseSession(string $id, string $prefix = ''): bool
    {
        return $this->call('session.force_release', self::sessionParams($id, $prefix));
    }

    /** @return array<string, string> */
    private static function sessionParams(string $id, string $prefix, string $token = ''): array
    {
        return ['id' => $id]
            + ($prefix === '' ? [] : ['prefix' => $prefix])
            + ($token === '' ? [] : ['token' => $token]);
    }
}
