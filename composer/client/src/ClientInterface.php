<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\BusyException;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\InvalidArgumentException;
use Coatcheck\LockInterface;
use Coatcheck\LockMode;
use Coatcheck\RefusedException;

/**
 * The coatcheck API: keys in the default bucket, locks, sessions and monitoring.
 */
interface ClientInterface extends KeyValueInterface
{
    /** Returns the underlying transport. */
    public function getTransport(): TransportInterface;

    /** Returns the key-value commands for the named bucket. */
    public function bucket(string $name): KeyValueInterface;

    /**
     * Checks that the daemon responds.
     *
     * @return true
     *
     * @throws CoatcheckException if the request fails
     */
    public function ping(): bool;

    /**
     * Returns the daemon's status.
     *
     * @return array<string, mixed> version, uptime_ms, connections, sessions, locks, memory, ...
     *
     * @throws CoatcheckException if the request fails
     */
    public function status(): array;

    /**
     * Returns all held locks of this tenant, including those of sessions. The name of a session
     * lock is the handle of the session.
     *
     * @return list<array<string, mixed>>
     *
     * @throws CoatcheckException if the request fails
     */
    public function heldLocks(int $limit = 1000): array;

    /**
     * Returns the sessions of this tenant, optionally filtered by full ID or by label. Each row
     * identifies its session by handle.
     *
     * @return list<array<string, mixed>>
     *
     * @throws CoatcheckException if the request fails
     */
    public function sessions(string $id = '', int $limit = 1000, string $label = ''): array;

    /**
     * Creates a lock without acquiring it. See Coatcheck\Lock for the parameters.
     *
     * @throws \ValueError if $name is empty or $slots is negative
     */
    public function lock(
        string $name,
        LockMode $mode = LockMode::Exclusive,
        int $slots = 0,
        string $bucket = '',
        bool $workerScoped = false,
    ): LockInterface;

    /**
     * Acquires a lock by token, blocking for up to $waitSeconds. Most applications should use
     * lock() instead.
     *
     * The request is idempotent for a given token. Repeating it with a different $shared atomically
     * upgrades or downgrades the lock.
     *
     * @param float|null $leaseSeconds null for no expiry
     * @param bool $bound release the lock when the connection closes or the PHP request ends
     * @param string|null $route shown to other clients; by default $_SERVER['COATCHECK_ROUTE'], else the script
     * @param int $slots if positive, the lock is a semaphore with this many slots
     * @param bool $workerScoped retain a bound lock across a long-running worker's requests
     * @param int|null $weight the number of a semaphore's slots to acquire atomically; 1 by default
     * @param string|null $owner a second secret for a detached, exclusive lock. The other lock
     *     methods accept it as their $token, but it cannot reacquire the lock.
     * @return array{fencing_token: int, waited_ms: int}
     *
     * @throws BusyException if the wait times out
     * @throws InvalidArgumentException if a duration is out of range
     * @throws CoatcheckException if the request fails
     */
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
    ): array;

    /**
     * Renews a lock's lease.
     *
     * @param float|null $leaseSeconds null for no expiry
     * @param bool $bound bind the lock to this connection, in case the daemon has restarted
     * @return int the fencing token
     *
     * @throws RefusedException if this token does not hold the lock (reason not_holder)
     * @throws InvalidArgumentException if a duration is out of range
     * @throws CoatcheckException if the request fails
     */
    public function renewLock(
        string $name,
        string $token,
        ?float $leaseSeconds,
        string $bucket = '',
        bool $bound = false,
        bool $workerScoped = false,
    ): int;

    /**
     * Releases a lock.
     *
     * @return bool whether $token held the lock
     *
     * @throws CoatcheckException if the request fails
     */
    public function releaseLock(string $name, string $token, string $bucket = ''): bool;

    /**
     * Releases a lock regardless of who holds it.
     *
     * @return bool whether the lock was held
     *
     * @throws CoatcheckException if the request fails
     */
    public function forceReleaseLock(string $name, string $bucket = ''): bool;

    /**
     * Describes a lock, or returns null if it is free. "owned" is true if $token holds it.
     *
     * @return array{shared: bool, owned: bool, waiters: int, holders: list<array>}|null
     *
     * @throws CoatcheckException if the request fails
     */
    public function lockInfo(string $name, string $token = '', string $bucket = ''): ?array;

    /**
     * Returns the held locks in $bucket whose names start with $prefix, in no particular order.
     *
     * @return list<array{name: string, shared: bool, holders: list<array<string, mixed>>}>
     *
     * @throws CoatcheckException if the request fails
     */
    public function lockList(string $prefix = '', int $limit = 1000, string $bucket = ''): array;

    /**
     * Locks and reads a session, blocking for up to $waitSeconds. The lock is bound to the
     * connection.
     *
     * @param string $token a new Token::random() for each acquisition, reused for retries; empty to
     *     read without locking
     * @param float|null $leaseSeconds by default the daemon's lock.lease
     * @param string $policy on a lock timeout, "fail" throws, while "unlocked" and "readonly"
     *     return the data without the lock
     * @param string $prefix the session namespace
     * @param int $copy here and in the other session methods, SessionOpenResult::$copy
     * @param bool $readOnly without a token, waits like a request for the lock and then only reads
     *
     * @throws BusyException if the wait times out and $policy is "fail"
     * @throws InvalidArgumentException if a duration is out of range
     * @throws CoatcheckException if the request fails
     */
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
    ): SessionOpenResult;

    /**
     * Writes a session and atomically releases its lock. Concurrent unlocked writes are
     * overwritten.
     *
     * @param int $fencingToken from openSession()
     * @param string|null $data null to refresh only the TTL
     * @param string $token the token passed to openSession()
     * @param string|null $label a label such as "user:42"; empty removes it, null leaves it as is
     * @return bool false if $data is null and the session does not exist; the lock is then still
     *     held, and the caller must retry with the data
     *
     * @throws RefusedException if the fencing token is stale or the session was destroyed
     * @throws InvalidArgumentException if a duration is out of range
     * @throws CoatcheckException if the request fails
     */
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
    ): bool;

    /**
     * Releases a session lock without writing.
     *
     * @return bool whether $token held the lock
     *
     * @throws CoatcheckException if the request fails
     */
    public function releaseSession(string $id, string $token, string $prefix = '', int $copy = 0): bool;

    /**
     * Reports whether $token holds a session's lock.
     *
     * @throws CoatcheckException if the request fails
     */
    public function holdsSessionLock(string $id, string $token, string $prefix = '', int $copy = 0): bool;

    /**
     * Deletes a session, and releases its lock if $token holds it. Requests that have already read
     * the session can no longer write it.
     *
     * @return bool whether the session existed
     *
     * @throws CoatcheckException if the request fails
     */
    public function destroySession(string $id, string $token = '', string $prefix = '', int $copy = 0): bool;

    /**
     * Reports whether a session exists.
     *
     * @throws CoatcheckException if the request fails
     */
    public function sessionExists(string $id, string $prefix = ''): bool;

    /**
     * Releases a session lock regardless of who holds it.
     *
     * @return bool whether the lock was held
     *
     * @throws CoatcheckException if the request fails
     */
    public function forceReleaseSession(string $id, string $prefix = ''): bool;
}
