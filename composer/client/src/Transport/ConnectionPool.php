<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\UnavailableException;

/**
 * The connections of a stream transport. There is only one, unless a coroutine, a signal handler or
 * a destructor sends a request while another is in flight.
 *
 * Locks are identified by their tokens, so any connection can release them.
 *
 * @internal
 */
final class ConnectionPool
{
    /** Beyond this number, idle connections that hold no locks are closed. */
    private const MAX_IDLE_CONNECTIONS = 16;

    /** @var \WeakMap<self, true>|null the pools that have requested bound locks */
    private static ?\WeakMap $lockHolders = null;

    public readonly Liveness $liveness;

    /** @var non-empty-list<Connection> for code that cannot yield; only the first may be persistent */
    private array $blocking;

    /** @var array<int, Connection> for coroutines that can */
    private array $yielding = [];

    public function __construct(private readonly ConnectOptions $options)
    {
        $this->liveness = new Liveness($options);
        $this->blocking = [new Connection($options, $this->liveness, $options->isPersistent)];
    }

    /**
     * @param non-empty-list<array{string, array<string, mixed>}> $requests
     * @param ConnectOptions $options the timeouts, which may differ between the clients of a pool
     * @return list<mixed> results and exceptions in request order
     */
    public function execute(array $requests, ConnectOptions $options): array
    {
        if (!Coroutine::mayYield()) {
            $this->rejectDeadlock($requests);
            return (new BatchExecutor($options, $this, $this->findIdle($this->blocking)))->execute($requests);
        }
        try {
            return (new BatchExecutor($options, $this, $this->findIdle($this->yielding)))->execute($requests);
        } finally {
            $this->closeSurplusConnections();
        }
    }

    public function registerAsLockHolder(): void
    {
        self::$lockHolders ??= new \WeakMap();
        self::$lockHolders[$this] = true;
    }

    /** Records a release, which need not have used the connection that acquired the lock. */
    public function untrackSessionToken(string $token): void
    {
        foreach ([...$this->blocking, ...$this->yielding] as $connection) {
            unset($connection->sessionTokens[$token]);
        }
    }

    /** Client::endRequest() for all stream connections of this process. */
    public static function endRequest(): void
    {
        foreach (self::listLockHolders() as $pool) {
            $pool->releaseRequestLocks();
        }
    }

    /** @return list<self> a copy, because other coroutines may run while the caller iterates */
    private static function listLockHolders(): array
    {
        $pools = [];
        foreach (self::$lockHolders ?? [] as $pool => $isRegistered) {
            $pools[] = $pool;
        }
        return $pools;
    }

    private function releaseRequestLocks(): void
    {
        $connection = $this->blocking[0];
        if ($connection->isBusy()) {
            return; // a signal handler has interrupted a request, which still relies on its locks
        }
        // The locks may belong to another connection or predate a restart, so each is released by
        // name. The releases precede any request; this one is retried while the daemon is starting.
        $this->liveness->abandonLocks(retainWorkerScoped: true);
        try {
            if ($this->liveness->hasPendingReleases()) {
                $this->execute([['lock.info', ['name' => 'end_request']]], $this->options);
            }
        } catch (CoatcheckException) {
            // The next request carries them.
        }
        try {
            if (!Coroutine::isRunning() && $connection->mayHoldLocks()) {
                $this->execute([['server.end_request', ['worker' => true]]], $this->options);
                $connection->sessionTokens = [];
            }
        } catch (CoatcheckException) {
            // Either the request is queued for the daemon, or the connection is gone.
        }
        if ($this->liveness->isUnused() && $this->yielding === []) {
            $this->liveness->reset();
        }
    }

    /** @param array<int, Connection> $connections grows if all of them are busy */
    private function findIdle(array &$connections): Connection
    {
        foreach ($connections as $connection) {
            if (!$connection->isBusy()) {
                return $connection;
            }
        }
        return $connections[] = new Connection($this->options, $this->liveness, isPersistent: false);
    }

    private function closeSurplusConnections(): void
    {
        $idleCount = 0;
        foreach ($this->yielding as $index => $connection) {
            $mayHoldLocks = $connection->mayHoldLocks() && !$this->liveness->isUnused();
            if (!$connection->isBusy() && !$mayHoldLocks && ++$idleCount > self::MAX_IDLE_CONNECTIONS) {
                $connection->close();
                unset($this->yielding[$index]);
            }
        }
    }

    /**
     * @param list<array{string, array<string, mixed>}> $requests
     *
     * @throws UnavailableException if a request would block the coroutine that it waits for
     */
    private function rejectDeadlock(array $requests): void
    {
        if (!Coroutine::isRunning()) {
            return;
        }
        foreach ($requests as [$method, $params]) {
            $waitsForLock = isset($params['token']) && Methods::requestedWaitSeconds($method, $params) > 0;
            if ($waitsForLock && $this->isHeldByAnotherCoroutine(new BoundLock($params))) {
                throw ExceptionFactory::create(
                    UnavailableException::class,
                    "coatcheck at {$this->options->socket}: $method: another coroutine holds the lock, and cannot "
                        . 'run while this one waits; enable Swoole\'s runtime hooks (SWOOLE_HOOK_UNIX)',
                    ['reason' => 'would_block'],
                );
            }
        }
    }

    private function isHeldByAnotherCoroutine(BoundLock $lock): bool
    {
        foreach (self::listLockHolders() as $pool) {
            if ($pool->options->socket === $this->options->socket && $pool->liveness->hasConflictingCoroutine($lock)) {
                return true;
            }
        }
        return false;
    }
}
