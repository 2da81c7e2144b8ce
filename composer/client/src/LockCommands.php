<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Lock;
use Coatcheck\LockInterface;
use Coatcheck\LockMode;

/**
 * Implements the lock methods of ClientInterface.
 *
 * @internal
 */
trait LockCommands
{
    public function lock(
        string $name,
        LockMode $mode = LockMode::Exclusive,
        int $slots = 0,
        string $bucket = '',
        bool $workerScoped = false,
    ): LockInterface {
        return new Lock($this, $name, $mode, $slots, $bucket, $workerScoped);
    }

    /** @return array{fencing_token: int, waited_ms: int} */
    public function acquireLock(
        string $name,
        string $token,
        ?float $leaseSeconds,
        float $waitSeconds = 0.0,
        bool $bound = false,
        bool $shared = false,
        string $bucket = '',
        ?string $route = null,
        int $slots = 0,
        bool $workerScoped = false,
        ?int $weight = null,
        ?string $owner = null,
    ): array {
        $params = self::lockParams($name, $bucket, $token) + array_filter([
            'lease_ms' => Duration::ttlToMs($leaseSeconds, 'leaseSeconds'),
            'wait_ms' => Duration::timeoutToMs($waitSeconds, 'waitSeconds'),
            'bound' => $bound,
            'shared' => $shared,
            'slots' => $slots,
            'worker' => $workerScoped,
            ...RequestContext::describe($route),
        ]) + array_filter(['weight' => $weight, 'owner' => $owner], static fn ($param) => $param !== null);
        return RequestContext::callAndRecordWait($this, 'lock.acquire', $params, $name);
    }

    public function renewLock(
        string $name,
        string $token,
        ?float $leaseSeconds,
        string $bucket = '',
        bool $bound = false,
        bool $workerScoped = false,
    ): int {
        return $this->call('lock.renew', self::lockParams($name, $bucket, $token) + array_filter([
            'lease_ms' => Duration::ttlToMs($leaseSeconds, 'leaseSeconds'),
            'bound' => $bound,
            'worker' => $workerScoped,
        ]))['fencing_token'];
    }

    public function releaseLock(string $name, string $token, string $bucket = ''): bool
    {
        return $this->call('lock.release', self::lockParams($name, $bucket, $token));
    }

    public function forceReleaseLock(string $name, string $bucket = ''): bool
    {
        return $this->call('lock.force_release', self::lockParams($name, $bucket));
    }

    /** @return array{shared: bool, owned: bool, waiters: int, holders: list<array>}|null */
    public function lockInfo(string $name, string $token = '', string $bucket = ''): ?array
    {
        return $this->call('lock.info', self::lockParams($name, $bucket, $token));
    }

    /** @return list<array{name: string, shared: bool, holders: list<array<string, mixed>>}> */
    public function lockList(string $prefix = '', int $limit = 1000, string $bucket = ''): array
    {
        return $this->call('lock.list', array_filter(['starts_with' => $prefix, 'bucket' => $bucket], 'strlen')
            + ['limit' => $limit]);
    }

    /** @return array<string, string> */
    private static function lockParams(string $name, string $bucket, string $token = ''): array
    {
        return ['name' => $name]
            + ($bucket === '' ? [] : ['bucket' => $bucket])
            + ($token === '' ? [] : ['token' => $token]);
    }
}
