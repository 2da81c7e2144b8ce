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
        ?float $leaseSeconds = null,
        float $waitSeconds = 0.0,
        string $policy = 'fail',
        string $prefix = '',
        ?string $route = null,
        int $copy = 0,
        bool $readOnly = false,
    ): SessionOpenResult {
        $lock = $token === '' && !$readOnly ? [] : [
            'wait_ms' => Duration::timeoutToMs($waitSeconds, 'waitSeconds'),
            'policy' => $policy,
        ];
        if ($readOnly) {
            $lock['read_only'] = true;
        }
        if ($token !== '' && $leaseSeconds !== null) {
            $lock['lease_ms'] = Duration::ttlToMs($leaseSeconds, 'leaseSeconds');
        }
        $params = SessionParams::identify($id, $prefix, $token, $copy) + $lock
            + array_filter([
                ...RequestContext::describe($route),
                'same_request' => $id === RequestContext::$createdSessionId,
            ]);
        $response = RequestContext::callAndRecordWait($this, 'session.open', $params, null);
        $opened = SessionOpenResult::fromResponse($response, $this->transport->socket());
        if (!$opened->isFound) {
            RequestContext::$createdSessionId = $id;
        } elseif ($id !== RequestContext::$createdSessionId) {
            RequestContext::$hasReadSession = true;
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
        int $copy = 0,
    ): bool {
        $ttlMs = Duration::ttlToMs($ttlSeconds, 'ttlSeconds');
        $session = SessionParams::identify($id, $prefix, $token, $copy);
        return $this->call('session.commit', SessionParams::commit($session, $fencingToken, $ttlMs, $data, $label, $release))['stored'];
    }

    public function releaseSession(string $id, string $token, string $prefix = '', int $copy = 0): bool
    {
        return $this->call('session.release', SessionParams::identify($id, $prefix, $token, $copy));
    }

    public function holdsSessionLock(string $id, string $token, string $prefix = '', int $copy = 0): bool
    {
        return $this->call('session.is_locked', SessionParams::identify($id, $prefix, $token, $copy));
    }

    public function destroySession(string $id, string $token = '', string $prefix = '', int $copy = 0): bool
    {
        return $this->call('session.destroy', SessionParams::identify($id, $prefix, $token, $copy));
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
