<?php

declare(strict_types=1);

namespace Coatcheck;

use Coatcheck\Client\Argument;
use Coatcheck\Client\Client;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\Token;

/**
 * A named lock that belongs to this process. The extension defines an identical class.
 *
 *     (new Lock('report'))->run(make_report(...), waitSeconds: 5);
 *
 * The lock has no TTL. It is held until it is released, this object is destroyed, the request ends
 * or the process exits. It is not reentrant, and a forked child does not inherit it.
 */
final class Lock implements LockInterface
{
    private const MAX_WAIT_SECONDS = 86400;
    private const MAX_SOCKET_LENGTH = 107;

    private const FREE = 'free';

    /** Held, as far as this process knows. */
    private const ACQUIRED = 'acquired';

    /** The loss has been reported to the application, which has not called release() yet. */
    private const LOST = 'lost';

    /** @var array<string, Client> by socket path */
    private static array $clients = [];

    private Client $client;
    private string $state = self::FREE;

    /** The process that $state applies to. */
    private int $pid = 0;
    private string $token = '';
    private int $fencingToken = 0;

    /** Acquired by run(), which implies worker scope. */
    private bool $inRun = false;

    /**
     * The mixed parameters are checked explicitly. Otherwise, for a caller without strict_types,
     * PHP would coerce the misplaced TTL in `new Lock('job', 30)` and create a shared lock.
     *
     * @param bool $shared allow other shared holders, as in a read lock
     * @param int $slots if positive, the lock is a semaphore with at most this many holders
     * @param string $bucket the bucket that contains the lock
     * @param bool $workerScoped retain the lock across a long-running worker's requests or jobs
     * @param string|null $socket the daemon's socket; by default coatcheck.socket in php.ini
     *
     * @throws \TypeError if an argument does not have its documented type
     * @throws \ValueError if $name is empty, $slots is negative or $socket is invalid
     */
    public function __construct(
        private readonly string $name,
        private readonly mixed $shared = false,
        private readonly int $slots = 0,
        private readonly mixed $bucket = '',
        private readonly mixed $workerScoped = false,
        ?string $socket = null,
    ) {
        Argument::checkType(__METHOD__, 2, 'shared', 'bool', $shared);
        Argument::checkType(__METHOD__, 4, 'bucket', 'string', $bucket);
        Argument::checkType(__METHOD__, 5, 'workerScoped', 'bool', $workerScoped);
        if ($name === '') {
            throw new \ValueError('$name must not be empty');
        }
        if ($slots < 0) {
            throw new \ValueError('$slots must not be negative');
        }
        if ($socket !== null && (!str_starts_with($socket, '/') || strlen($socket) > self::MAX_SOCKET_LENGTH)) {
            throw new \ValueError('$socket must be an absolute path of at most ' . self::MAX_SOCKET_LENGTH . ' bytes');
        }
        $socket ??= Client::getDefaultSocket();
        $this->client = self::$clients[$socket] ??= Client::connect($socket, array_filter([
            'timeout' => (int) get_cfg_var('coatcheck.timeout_ms') / 1000,
            'connect_timeout' => (int) get_cfg_var('coatcheck.connect_timeout_ms') / 1000,
        ]));
    }

    /** @param float $waitSeconds */
    public function acquire(mixed $waitSeconds = 30.0): int
    {
        Argument::checkType(__METHOD__, 1, 'waitSeconds', 'float', $waitSeconds);
        return $this->requestLock($waitSeconds, inRun: false);
    }

    /** @param float $waitSeconds */
    public function tryAcquire(mixed $waitSeconds = 0.0): bool
    {
        Argument::checkType(__METHOD__, 1, 'waitSeconds', 'float', $waitSeconds);
        try {
            $this->acquire($waitSeconds);
            return true;
        } catch (LockTimeoutException) {
            return false;
        }
    }

    public function release(): void
    {
        if ($this->state() === self::FREE) {
            return;
        }
        $this->state = self::FREE;
        if (!$this->client->releaseLock($this->name, $this->token, $this->bucket)) {
            throw $this->createLostException();
        }
    }

    /** @param float $waitSeconds */
    public function run(callable $callback, mixed $waitSeconds = 30.0): mixed
    {
        Argument::checkType(__METHOD__, 2, 'waitSeconds', 'float', $waitSeconds);
        $this->requestLock($waitSeconds, inRun: true);
        try {
            $result = $callback();
            $this->release();
            return $result;
        } finally {
            $this->releaseQuietly();
        }
    }

    public function isHeld(): bool
    {
        if ($this->state() !== self::ACQUIRED) {
            return false;
        }
        try {
            $this->client->renewLock(
                $this->name,
                $this->token,
                null,
                $this->bucket,
                bound: true,
                workerScoped: $this->workerScoped || $this->inRun,
            );
            return true;
        } catch (RefusedException) {
            $this->state = self::LOST;
            return false;
        }
    }

    public function assertHeld(): void
    {
        if ($this->state() === self::FREE) {
            throw new \LogicException("Lock \"$this->name\" has not been acquired");
        }
        if (!$this->isHeld()) {
            throw $this->createLostException();
        }
    }

    public function fencingToken(): int
    {
        $this->assertHeld();
        return $this->fencingToken;
    }

    public function __destruct()
    {
        $this->releaseQuietly();
    }

    public function __serialize(): array
    {
        throw new \Exception("Serialization of '" . self::class . "' is not allowed");
    }

    public function __unserialize(array $data): void
    {
        throw new \Exception("Unserialization of '" . self::class . "' is not allowed");
    }

    private function __clone()
    {
    }

    private function requestLock(float $waitSeconds, bool $inRun): int
    {
        if (!($waitSeconds >= 0 && $waitSeconds <= self::MAX_WAIT_SECONDS)) {
            throw new \ValueError('$waitSeconds must be between 0 and ' . self::MAX_WAIT_SECONDS);
        }
        if ($this->state() === self::ACQUIRED) {
            $this->assertHeld();
            throw new \LogicException("Lock \"$this->name\" is already held by this object");
        }
        $this->state = self::FREE;
        $token = Token::random();
        try {
            $grant = $this->client->acquireLock(
                $this->name,
                $token,
                null,
                $waitSeconds,
                bound: true,
                shared: $this->shared,
                bucket: $this->bucket,
                slots: $this->slots,
                workerScoped: $this->workerScoped || $inRun,
            );
        } catch (BusyException $busy) {
            $message = "Timed out waiting for lock \"$this->name\"";
            throw ExceptionFactory::create(LockTimeoutException::class, $message, $busy->getDetails());
        } catch (OutcomeUnknownException $unknown) {
            $this->recordAcquisition($token, $inRun); // the lock may have been granted
            $this->releaseQuietly();
            throw $unknown;
        }
        $this->recordAcquisition($token, $inRun);
        $this->fencingToken = $grant['fencing_token'];
        return $this->fencingToken;
    }

    private function recordAcquisition(string $token, bool $inRun): void
    {
        $this->state = self::ACQUIRED;
        $this->pid = (int) getmypid();
        $this->token = $token;
        $this->inRun = $inRun;
    }

    private function state(): string
    {
        return $this->pid === getmypid() ? $this->state : self::FREE;
    }

    private function releaseQuietly(): void
    {
        try {
            $this->release();
        } catch (Exception) {
            // The caller has no way to report the error, or a more important one to report.
        }
    }

    private function createLostException(): LockLostException
    {
        return new LockLostException("Lock \"$this->name\" was lost; another process may have acquired it");
    }
}
