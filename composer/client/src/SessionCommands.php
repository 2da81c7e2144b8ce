<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Implements the session methods of ClientInterface.
 *
 * @internal
 */
trait SessionCommands
{
    public function openSession(
        string $id,
        string $token = '',
        float $leaseSeconds = 30.0,
        float $waitSeconds = 0.0,
        string $policy = 'fail',
        string $prefix = '',
        ?string $script = null,
    ): SessionOpenResult {
        $lock = $token === '' ? [] : [
            'token' => $token,
            'lease_ms' => Duration::ttlToMs($leaseSeconds, 'leaseSeconds'),
            'wait_ms' => Duration::timeoutToMs($waitSeconds, 'waitSeconds'),
            'policy' => $policy,
        ];
        $params = self::sessionParams($id, $prefix) + $lock
            + array_filter(['script' => RequestContext::scriptName($script)]);
        return SessionOpenResult::fromResponse($this->call('session.open', $params), $this->transport->socket());
    }

    public function commitSession(
        string $id,
        int $fencingToken,
        ?string $data,
        float $ttlSeconds,
        string $token = '',
        bool $release = true,
        string $prefix = '',
        ?string $label = null,
    ): bool {
        $params = self::sessionParams($id, $prefix, $token)
            + ['fencing_token' => $fencingToken, 'ttl_ms' => Duration::ttlToMs($ttlSeconds, 'ttlSeconds')]
            + ($data === null ? ['touch' => true] : ['data' => $data])
            + ($release && $token !== '' ? ['release' => true] : [])
            + ($label === null ? [] : ['label' => $label]);
        return $this->call('session.commit', $params)['stored'];
    }

    public function releaseSession(string $id, string $token, string $prefix = ''): bool
    {
        return $this->call('session.release', self::sessionParams($id, $prefix, $token));
    }

    public function holdsSessionLock(string $id, string $token, string $prefix = ''): bool
    {
        return $this->call('session.is_locked', self::sessionParams($id, $prefix, $token));
    }

    public function destroySession(string $id, string $token = '', string $prefix = ''): bool
    {
        return $this->call('session.destroy', self::sessionParams($id, $prefix, $token));
    }

    public function sessionExists(string $id, string $prefix = ''): bool
    {
        return $this->call('session.exists', self::sessionParams($id, $prefix));
    }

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
