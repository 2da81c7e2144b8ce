<?php

declare(strict_types=1);

namespace Coatcheck;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\Process;
use Coatcheck\Client\Token;

/**
 * A named lock that belongs to this process.
 *
 *     $client->lock('report')->run(make_report(...), waitSeconds: 5);
 *
 * The lock has no TTL. It is held until it is released, this object is destroyed, the request ends
 * or the process exits. It is not reentrant, and a forked child does not inherit it.
 */
final class Lock implements LockInterface
{
    private const MAX_WAIT_SECONDS = 86400;

    private const FREE = 'free';

    /** Held, as far as this process knows. */
    private const ACQUIRED = 'acquired';

    /** The loss has been reported to the application, which has not called release() yet. */
    private const LOST = 'lost';

    private string $state = self::FREE;

    /** The process that $state applies to. */
    private int $pid = 0;
    private string $token = '';
    private int $fencingToken = 0;

    /** Acquired by run(), which implies worker scope. */
    private bool $inRun = false;

    /**
     * @param int $slots if positive, the lock is a semaphore with at most this many holders
     * @param string $bucket the bucket that contains the lock
     * @param bool $workerScoped retain the lock across a long-running worker's requests or jobs
     *
     * @throws \ValueError if $name is empty or $slots is negative
     */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly string $name,
        private readonly LockMode $mode = LockMode::Exclusive,
        private readonly int $slots = 0,
        private readonly string $bucket = '',
        private readonly bool $workerScoped = false,
    ) {
        if ($name === '') {
            throw new \ValueError('$name must not be empty');
        }
        if ($slots < 0) {
            throw new \ValueError('$slots must not be negative');
        }
    }

    public function acquire(float $waitSeconds = 30.0): int
    {
        return $this->requestLock($waitSeconds, inRun: false);
    }

    public function tryAcquire(float $waitSeconds = 0.0): bool
    {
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

    public function run(callable $callback, float $waitSeconds = 30.0): mixed
    {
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
        $this->pid = Process::id(); // before the request, during which a signal handler may fork
        $token = Token::random();
        try {
            $grant = $this->client->acquireLock(
                $this->name,
                $token,
                null,
                $waitSeconds,
                bound: true,
                shared: $this->mode === LockMode::Shared,
                bucket: $this->bucket,
                slots: $this->slots,
                workerScoped: $this->workerScoped || $inRun,
            );
            $this->recordAcquisition($token, $inRun);
        } catch (BusyException $busy) {
            $message = "Timed out waiting for lock \"$this->name\"";
            throw ExceptionFactory::create(LockTimeoutException::class, $message, $busy->getDetails());
        } catch (\Throwable $error) {
            // An exception of another type comes from a signal handler, which may run after the grant.
            if ($error instanceof OutcomeUnknownException || !$error instanceof Exception) {
                $this->recordAcquisition($token, $inRun);
                $this->releaseQuietly();
            }
            throw $error;
        }
        $this->fencingToken = $grant['fencing_token'];
        return $this->fencingToken;
    }

    private function recordAcquisition(string $token, bool $inRun): void
    {
        $this->state = self::ACQUIRED;
        $this->token = $token;
        $this->inRun = $inRun;
    }

    private function state(): string
    {
        return $this->pid === Process::id() ? $this->state : self::FREE;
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
