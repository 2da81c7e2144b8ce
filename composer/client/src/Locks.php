<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Exception\BusyException;
use Coatcheck\Client\Exception\RefusedException;
use Coatcheck\Lock;

/**
 * Applications use lock(). The other methods are the protocol's token-based requests, for framework
 * adapters and for detached locks, which outlive their process.
 */
trait Locks
{
    /**
     * Returns a Coatcheck\Lock on this client's daemon. Its constructor documents the parameters.
     *
     * @throws \ValueError
     */
    public function lock(
        string $name,
        bool $shared = false,
        int $slots = 0,
        string $bucket = '',
        bool $workerScoped = false,
    ): Lock {
        $lock = new Lock($name, $shared, $slots, $bucket, $workerScoped, $this->transport->socket());
        if (!extension_loaded('coatcheck')) {
            // A public setter would make the class differ from the extension's.
            (fn (Client $client) => $this->client = $client)->call($lock, $this);
        }
        return $lock;
    }

    /**
     * Acquires a lock, and waits in the daemon for up to $waitSeconds. A repeated request with the
     * same token returns the same grant. With the other value of $shared it converts the lock in
     * one step.
     *
     * @param float|null $leaseSeconds null for no expiry
     * @param string|null $script the script's name that other clients see; by default the running
     *     script
     * @param int $slots as in lock()
     * @param bool $workerScoped as in lock(); only for bound locks
     * @return array{fence: int, waited_ms: int}
     *
     * @throws BusyException when another client holds the lock
     */
    public function acquireLock(
        string $name,
        string $token,
        ?float $leaseSeconds,
        float $waitSeconds = 0.0,
        bool $bound = false,
        bool $shared = false,
        string $bucket = '',
        ?string $script = null,
        int $slots = 0,
        bool $workerScoped = false,
    ): array {
        return $this->call('lock.acquire', self::lockParams($name, $bucket, $token) + array_filter([
            'lease_ms' => Duration::lifeMs($leaseSeconds, 'leaseSeconds'),
            'wait_ms' => Duration::waitMs($waitSeconds, 'waitSeconds'),
            'bound' => $bound,
            'shared' => $shared,
            'slots' => $slots,
            'worker' => $workerScoped,
            'script' => Script::name($script),
        ]));
    }

    /**
     * Restarts the lease.
     *
     * @param float|null $leaseSeconds null for no expiry
     * @param bool $bound bind the lock to this connection, in case the daemon has restarted
     * @return int the fence
     *
     * @throws RefusedException when this token does not hold the lock (reason not_holder)
     */
    public function renewLock(
        string $name,
        string $token,
        ?float $leaseSeconds,
        string $bucket = '',
        bool $bound = false,
        bool $workerScoped = false,
    ): int {
        return $this->call('lock.renew', self::lockParams($name, $bucket, $token) + array_filter([
            'lease_ms' => Duration::lifeMs($leaseSeconds, 'leaseSeconds'),
            'bound' => $bound,
            'worker' => $workerScoped,
        ]))['fence'];
    }

    /** @return bool true when this token held the lock */
    public function releaseLock(string $name, string $token, string $bucket = ''): bool
    {
        return $this->call('lock.release', self::lockParams($name, $bucket, $token));
    }

    /** Releases the lock of any holder. @return bool true when the lock was held */
    public function forceReleaseLock(string $name, string $bucket = ''): bool
    {
        return $this->call('lock.force_release', self::lockParams($name, $bucket));
    }

    /**
     * @return array{shared: bool, owned: bool, waiters: int, holders: list<array<string,
     *     mixed>>}|null null when the lock is free; owned is true when $token holds it
     */
    public function lockInfo(string $name, string $token = '', string $bucket = ''): ?array
    {
        return $this->call('lock.info', self::lockParams($name, $bucket, $token));
    }

    /**
     * Returns the held locks of a bucket whose name begins with $prefix, in no particular order.
     *
     * @return list<array{name: string, shared: bool, holders: list<array<string, mixed>>}>
     */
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
