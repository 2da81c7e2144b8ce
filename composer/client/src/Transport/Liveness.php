<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Codec\Decoder;
use Coatcheck\Client\Codec\MalformedMessageException;
use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\Process;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\OutcomeUnknownException;

/**
 * Proves to a restarted daemon that this PHP request still needs its bound locks.
 *
 * PHP can neither receive a file descriptor nor lock a byte of a file. So the daemon locks the byte
 * and sends the descriptor over a second socket, which this class never reads. The kernel retains
 * the descriptor, and with it the file lock, until the socket is read or closed. That happens after
 * the last release, and at the latest when the PHP request or the process ends.
 *
 * This state outlives a disconnect, as the locks may, and the connections of a pool share it.
 *
 * @internal
 */
final class Liveness
{
    private const MAX_RESPONSE_BYTES = 4096;

    /** @var resource|null */
    private $stream = null;

    /** The offset of the locked byte; 0 if there is none. */
    private int $id = 0;
    private int $pid = 0;

    /** @var array<string, BoundLock> the held locks, by the frame that releases each */
    private array $locks = [];

    /**
     * @var array<string, true> the frames of releases that the daemon may have missed. It would renew
     *     those locks along with the others.
     */
    private array $pendingReleases = [];

    /**
     * @var \WeakMap<RequestBatch, array<string, true>> the batches in flight that request a lock or
     *     carry pending releases, and those releases
     */
    private \WeakMap $activeBatches;

    public function __construct()
    {
        $this->activeBatches = new \WeakMap();
    }

    /**
     * Returns the notifications that must precede a batch.
     *
     * @param ConnectOptions $options those of the batch's client
     *
     * @throws TransportException if the daemon does not respond in time
     */
    public function prepare(RequestBatch $batch, ConnectOptions $options): string
    {
        $this->resetAfterFork();
        $setLiveness = '';
        foreach ($batch->requests as [$method, $params]) {
            if (Methods::mayBindLock($method, $params)) {
                $this->activeBatches[$batch] = [];
                $this->register($options);
                $setLiveness = RequestBatch::encodeNotification('server.set_liveness', ['liveness' => $this->id]);
                break;
            }
        }
        if ($this->pendingReleases !== []) {
            $this->activeBatches[$batch] = $this->pendingReleases;
        }
        return implode(array_keys($this->pendingReleases)) . $setLiveness;
    }

    /** Records the locks that a batch acquired or gave up, whether or not it succeeded. */
    public function update(RequestBatch $batch, Connection $connection): void
    {
        if ($this->isUnused()) {
            return;
        }
        $responses = $batch->isComplete() ? $batch->responses() : [];
        // A daemon that is starting rejects releases, but responds to some server and cluster methods.
        $isAdministrative = count($batch->requests) === 1
            && preg_match('/^(server|cluster)\./', $batch->requests[0][0]) === 1;
        if ($responses !== [] && !$responses[0] instanceof CoatcheckException && !$isAdministrative) {
            // They preceded a request that succeeded.
            $this->pendingReleases = array_diff_key($this->pendingReleases, $this->activeBatches[$batch] ?? []);
        }
        unset($this->activeBatches[$batch]);
        foreach ($batch->requests as $index => [$method, $params]) {
            $response = $responses[$index] ?? null;
            $succeeded = $responses !== [] && !$response instanceof CoatcheckException;
            if ($method === 'server.end_request') {
                $this->abandonLocks(retainWorkerScoped: ($params['worker'] ?? false) === true);
            } elseif (Methods::mayBindLock($method, $params)) {
                $isUnknown = $responses === [] ? $batch->wasSent : $response instanceof OutcomeUnknownException;
                // After an unknown outcome, only a named lock is expected to be released.
                $mayBeHeld = $succeeded ? ($response['locked'] ?? true) : $isUnknown && isset($params['name']);
                if ($mayBeHeld) {
                    $lock = new BoundLock($params);
                    $lock = $this->locks[$lock->encodeRelease()] ??= $lock;
                    $lock->connectionIds[spl_object_id($connection)] = true;
                }
            } elseif (Methods::givesUpLock($method, $params, $response)) {
                $this->untrackLock((new BoundLock($params))->encodeRelease(), isReleased: $succeeded);
            }
        }
        if ($this->isUnused()) {
            $this->reset();
        }
    }

    /** Reports whether no lock is held or requested. */
    public function isUnused(): bool
    {
        return $this->locks === [] && count($this->activeBatches) === 0;
    }

    /** @return array<int, true> the object IDs of the connections whose closing may release a lock */
    public function listHoldingConnections(): array
    {
        return array_replace([], ...array_column($this->locks, 'connectionIds'));
    }

    public function hasLocksOfOtherCoroutines(): bool
    {
        return array_filter($this->locks, static fn (BoundLock $lock) => !Coroutine::isCurrentOrEnded($lock->coroutineId)) !== [];
    }

    public function hasPendingReleases(): bool
    {
        return $this->pendingReleases !== [];
    }

    /** Reports whether another coroutine holds a lock that excludes this one. */
    public function hasConflictingCoroutine(BoundLock $requested): bool
    {
        $this->resetAfterFork();
        foreach ($this->locks as $lock) {
            if ($lock->coroutineId !== $requested->coroutineId && $lock->excludes($requested)) {
                return true;
            }
        }
        return false;
    }

    /** Queues releases for the locks of this coroutine and of those that have ended. */
    public function abandonLocks(bool $retainWorkerScoped): void
    {
        $this->resetAfterFork();
        foreach ($this->locks as $release => $lock) {
            $isRetained = $lock->isWorkerScoped && $retainWorkerScoped;
            if (!$isRetained && Coroutine::isCurrentOrEnded($lock->coroutineId)) {
                $this->untrackLock($release, isReleased: false);
            }
        }
    }

    private function untrackLock(string $release, bool $isReleased): void
    {
        if (isset($this->locks[$release]) && !$isReleased) {
            $this->pendingReleases[$release] = true;
        }
        unset($this->locks[$release]);
    }

    /**
     * Obtains a locked byte. Without one, locks outlast a restart only until their leases expire.
     * The batch's own connection reports the reason if the daemon is unavailable.
     *
     * @throws TransportException if the daemon does not respond in time
     */
    private function register(ConnectOptions $options): void
    {
        if ($this->id !== 0 || !self::isSupported()) {
            return;
        }
        $stream = UnixSocket::connect($options->socket, $options->connectTimeoutSeconds);
        if ($stream === false) {
            return;
        }
        stream_set_blocking($stream, false);
        UnixSocket::write($stream, StreamTransport::encodeHello(1, ['liveness' => 0, 'lock_liveness' => true]));
        @stream_socket_shutdown($stream, STREAM_SHUT_WR); // so that it does not occupy a connection slot
        $id = $this->decodeId($this->peekResponse($stream, Deadline::in($options->timeoutSeconds)));
        /** @psalm-suppress RedundantCondition another coroutine may have been faster */
        if ($id !== 0 && $this->id === 0) {
            $this->id = $id;
            $this->stream = $stream;
        }
    }

    /** Other kernels may install or discard a descriptor when its message is only peeked at. */
    private static function isSupported(): bool
    {
        return PHP_OS_FAMILY === 'Linux'
            && function_exists('stream_select')
            && function_exists('stream_socket_recvfrom')
            && function_exists('stream_socket_shutdown');
    }

    /**
     * @param resource $stream
     *
     * @throws TransportException if the daemon does not respond in time
     */
    private function peekResponse($stream, Deadline $deadline): string
    {
        while (!$deadline->hasExpired()) {
            $remaining = $deadline->remainingMicroseconds();
            $read = [$stream];
            $none = null;
            if (@stream_select($read, $none, $none, intdiv($remaining, 1_000_000), $remaining % 1_000_000) === false) {
                usleep(1_000); // a signal, or a descriptor number that is too high for select()
            }
            $frame = @stream_socket_recvfrom($stream, self::MAX_RESPONSE_BYTES, STREAM_PEEK);
            if ($frame !== false) {
                return $frame; // a response with a descriptor arrives atomically
            }
        }
        throw TransportException::timedOut(isEstablished: false);
    }

    private function decodeId(string $frame): int
    {
        try {
            $response = (new Decoder())->decode(substr($frame, 4));
        } catch (MalformedMessageException) {
            return 0; // the daemon closed the connection
        }
        $id = $response[3]['liveness'] ?? 0;
        return is_int($id) ? $id : 0;
    }

    /** A forked child holds none of its parent's locks. */
    private function resetAfterFork(): void
    {
        if ($this->pid !== Process::id()) {
            $this->reset();
            $this->pid = Process::id();
        }
    }

    /** Unlocks the byte, so that a restarted daemon releases whatever it still considers held. */
    public function reset(): void
    {
        // Closing is not enough, because child processes inherit the socket.
        if (is_resource($this->stream) && $this->pid === Process::id()) {
            @fread($this->stream, self::MAX_RESPONSE_BYTES);
        }
        $this->stream = null;
        $this->id = 0;
        $this->locks = [];
        $this->pendingReleases = [];
    }
}
