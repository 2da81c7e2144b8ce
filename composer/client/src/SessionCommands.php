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
        $params = SessionParams::identify($id, $prefix) + $lock
            + array_filter([
                'script' => RequestContext::scriptName($script),
                'same_request' => $id === RequestContext::$createdSessionId,
            ]);
        $opened = SessionOpenResult::fromResponse($this->call('session.open', $params), $this->transport->socket());
        if (!$opened->isFound) {
            RequestContext::$createdSessionId = $id;
        }
        return $opened;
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
        $ttlMs = Duration::ttlToMs($ttlSeconds, 'ttlSeconds');
        $write = SessionParams::fencedWrite($id, $prefix, $token, $fencingToken, $ttlMs);
        return $this->call('session.commit', SessionParams::commit($write, $data, $label, $release))['stored'];
    }

    public function releaseSession(string $id, string $token, string $prefix = ''): bool
    {
        return $this->call('session.release', SessionParams::identify($id, $prefix, $token));
    }

    public function holdsSessionLock(string $id, string $token, string $prefix = ''): bool
    {
        return $this->call('session.is_locked', SessionParams::identify($id, $prefix, $token));
    }

    public function destroySession(string $id, string $token = '', string $prefix = ''): bool
    {
        return $this->call('session.destroy', SessionParams::identify($id, $prefix, $token));
    }

    public function sessionExists(string $id, string $prefix = ''): bool
    {
        return $this->call('session.exists', SessionParams::identify($id, $prefix));
    }

    public function forceReleaseSession(string $id, string $prefix = ''): bool
    {
        return $this->call('session.force_release', SessionParams::identify($id, $prefix));
    }
}
