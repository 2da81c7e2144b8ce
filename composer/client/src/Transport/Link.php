<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\Exception\ConnectionException;

/**
 * The connection to one socket. It opens, sends and receives, always with a deadline. It handles
 * bytes and frames, not messages.
 *
 * A persistent stream outlives the PHP request that opened it, but this object does not. The next
 * request needs the state of the stream, so it is stored in the stream's chunk size, which
 * survives:
 *
 * - PHP's default size: the stream is new.
 * - READY: hello was sent, and no answer is outstanding.
 * - BUSY: responses are outstanding. The next PHP request replaces the stream.
 * - SILENT and above: a request timed out. As long as nothing arrives on the stream, the daemon
 *   is unresponsive, and no request waits for it again.
 *
 * Closing the connection releases its bound locks. Within a PHP request it is therefore closed only
 * when it is broken or holds none.
 *
 * After a fork the child has a copy of the parent's stream. It closes its own descriptor and sends
 * nothing, because the daemon would take that for a request of the parent.
 *
 * @internal
 */
final class Link
{
    private const READY = 65536;
    private const BUSY = 65537;

    /** The second of the timeout, on the monotonic clock, is added to this. */
    private const SILENT = 1 << 20;

    /** How long a request waits for a sign of life from a daemon that hangs. */
    private const MOMENT_MICROSECONDS = 100_000;

    /** After this time a new connection is tried, in case only the old one is stuck. */
    private const SILENCE_MAX_SECONDS = 60;

    /** The frame of [2, "server.end_request", {}]. */
    private const END_REQUEST = "\0\0\0\x16\x93\x02\xb2server.end_request\x80";

    /** A Unix socket always accepts this many bytes at once if nothing else is in its buffer. */
    private const SENT_AT_ONCE = 65536;

    private const PAUSE_MICROSECONDS = 10_000;

    /** If the daemon was running less than this time ago, a missing daemon counts as restarting. */
    private const RESTART_SECONDS = 5;

    /** Error numbers of the system, on Linux and on BSD. */
    private const MISSING = [2];
    private const FORBIDDEN = [1, 13];
    private const NOBODY_LISTENS = [111, 61];
    private const INTERRUPTED = [4];
    private const QUEUE_IS_FULL = [11, 35];

    /** True when hello was sent on this connection. */
    public bool $isGreeted = false;

    /** The largest frame that the daemon accepts, in bytes; null until the daemon has said it. */
    public ?int $maxFrame = null;

    /** @var array<string, true> the tokens of session locks that this connection may hold */
    public array $sessionTokens = [];

    /** Whether a bound named lock was requested over this connection. */
    public bool $mayHoldNamedLocks = false;

    /** @var \WeakReference<Exchange>|null the exchange that is using the connection */
    public ?\WeakReference $activeExchange = null;

    /** Bytes that go out before the next request. They may begin in the middle of a frame. */
    private string $unsent = '';

    /** An upper bound on the responses still to come: a canceled wait never gets one. */
    private int $outstanding = 0;

    /** The second of the last timeout, if nothing has been received since. */
    private ?int $unresponsiveSince = null;

    /** @var resource|null */
    private $stream = null;

    private int $nextId;
    private int $pid = 0;
    private string $received = '';

    /** The number of received bytes that were already returned. */
    private int $taken = 0;
    private bool $wasConnected = false;

    /** True when more bytes arrived than the requests can have caused. */
    private bool $isFlooded = false;

    public function __construct(private readonly ConnectOptions $options)
    {
        // The first id is random, so that a late answer to an earlier request of this process
        // matches none of ours.
        $this->nextId = random_int(1, 0x3fffffff);
    }

    /** Reserves $count ids and returns the first. */
    public function takeIds(int $count): int
    {
        $first = $this->nextId > 0x7fffffff - $count ? 1 : $this->nextId;
        $this->nextId = $first + $count;
        return $first;
    }

    public function mayHoldLocks(): bool
    {
        return $this->mayHoldNamedLocks || $this->sessionTokens !== [];
    }

    public function hasOutstandingResponses(): bool
    {
        return $this->outstanding > 0;
    }

    /** Whether this process has a usable connection. Any other connection is closed. */
    public function isAlive(): bool
    {
        if ($this->stream === null) {
            return false;
        }
        if ($this->ownsStream() && ($this->received === '' || $this->outstanding > 0)) {
            return true;
        }
        $this->close();
        return false;
    }

    /**
     * Connects, or reuses the persistent connection of an earlier PHP request. If the daemon was
     * running just now, it is probably restarting, and this function waits for it. If there is no
     * daemon, it fails at once, so that pages are not delayed.
     *
     * @throws ConnectionException when there is no daemon to connect to
     */
    public function open(): void
    {
        $deadline = Deadline::in($this->options->connectTimeoutSeconds);
        while (true) {
            $stream = $this->tryToConnect($cause, $problem);
            if ($stream !== null) {
                $this->adopt($stream);
                return;
            }
            $isRestarting = in_array($cause, self::NOBODY_LISTENS, true) && $this->wasThere();
            // systemd's RuntimeDirectory= removes the socket while a service restarts
            $isPassing = in_array($cause, [...self::QUEUE_IS_FULL, ...self::INTERRUPTED], true)
                || ($this->wasConnected && in_array($cause, self::MISSING, true));
            if (!$isRestarting && (!$isPassing || $deadline->isOver())) {
                $this->wasConnected = false;
                throw ConnectionException::because($this->describe($cause, $problem));
            }
            usleep(self::PAUSE_MICROSECONDS);
        }
    }

    /** Records a timeout. The caller sends a ping, whose response will signal recovery. */
    public function markUnresponsive(): void
    {
        $this->unresponsiveSince = self::now();
        $this->saveState();
    }

    /**
     * After a timeout, briefly waits for the daemon to send anything. May close the connection.
     *
     * @throws ConnectionException if the daemon is still unresponsive
     */
    public function awaitRecovery(): void
    {
        if ($this->unresponsiveSince === null || !$this->isAlive()) {
            return;
        }
        $seconds = self::now() - $this->unresponsiveSince;
        $deadline = Deadline::in(self::MOMENT_MICROSECONDS / 1e6);
        stream_set_chunk_size($this->stream, self::BUSY); // it also sizes the read buffer
        $this->sendWhileReceiving(PHP_INT_MAX, $deadline);
        try {
            if ($this->unresponsiveSince !== null) {
                $this->receiveSome($deadline);
            }
        } catch (Broken $broken) {
            if ($broken->how === Broken::TIMED_OUT && ($this->mayHoldLocks() || $seconds <= self::SILENCE_MAX_SECONDS)) {
                throw $this->createUnresponsiveException($seconds);
            }
            $this->close();
        }
    }

    /**
     * True when a daemon was running just now. It updates the time of its socket file twice a
     * second.
     */
    private function wasThere(): bool
    {
        clearstatcache(true, $this->options->socket);
        return time() - (int) @filemtime($this->options->socket) < self::RESTART_SECONDS;
    }

    /** Closes the connection without sending anything. */
    public function close(): void
    {
        if ($this->ownsStream()) {
            // Child processes inherit the descriptor, so fclose() alone may not end the connection.
            @stream_socket_shutdown($this->stream, STREAM_SHUT_RDWR);
        }
        if (is_resource($this->stream)) {
            fclose($this->stream);
        }
        $this->stream = null;
        $this->received = '';
        $this->taken = 0;
        $this->outstanding = 0;
        $this->unresponsiveSince = null;
        $this->isFlooded = false;
        $this->isGreeted = false;
        $this->maxFrame = null;
        $this->unsent = '';
        $this->sessionTokens = [];
        $this->mayHoldNamedLocks = false;
    }

    /** Waits a moment before an unavailable daemon is asked again. */
    public function pause(): void
    {
        usleep(5 * self::PAUSE_MICROSECONDS);
    }

    /** Appends frames to the output, without any I/O. They will cause $responses responses. */
    public function enqueue(string $frames, int $responses = 0): void
    {
        $this->unsent .= $frames;
        $this->outstanding += $responses;
    }

    /**
     * Sends the output. It stops early when the connection breaks, the deadline passes, or more
     * arrives than the outstanding responses of $limit bytes. receive() then reports the cause.
     *
     * @return int the number of bytes that remain unsent
     */
    public function flush(int $limit, Deadline $deadline): int
    {
        stream_set_chunk_size($this->stream, self::BUSY);
        if (strlen($this->unsent) <= self::SENT_AT_ONCE) {
            $this->limit($deadline);
            $sent = (int) @fwrite($this->stream, $this->unsent);
            $this->unsent = substr($this->unsent, $sent);
        } else {
            $this->sendWhileReceiving($limit, $deadline);
        }
        return strlen($this->unsent);
    }

    /** Sends as much of the output as the kernel accepts immediately, and saves the state. */
    public function flushWithoutBlocking(): void
    {
        if ($this->unsent !== '' && $this->ownsStream()) {
            stream_set_blocking($this->stream, false);
            $sent = (int) @fwrite($this->stream, $this->unsent);
            $this->unsent = substr($this->unsent, $sent);
            stream_set_blocking($this->stream, true);
        }
        $this->saveState();
    }

    /** Releases all bound locks at the end of the PHP request, without waiting for the daemon. */
    public function endRequest(): void
    {
        if (!$this->mayHoldLocks() || !$this->isAlive()) {
            return;
        }
        $this->sessionTokens = [];
        $this->mayHoldNamedLocks = false;
        if ($this->outstanding > 0) {
            // A notification could be stuck behind a partial request or an unread response. The
            // reading half still shows the next PHP request when the daemon recovers.
            @stream_socket_shutdown($this->stream, STREAM_SHUT_WR);
            return;
        }
        $this->enqueue(self::END_REQUEST);
        $this->flushWithoutBlocking();
    }

    private function ownsStream(): bool
    {
        return is_resource($this->stream) && $this->pid === getmypid();
    }

    /** Stores the state in the stream, for the next PHP request. */
    private function saveState(): void
    {
        if (is_resource($this->stream)) {
            stream_set_chunk_size($this->stream, match (true) {
                $this->unresponsiveSince !== null => self::SILENT + $this->unresponsiveSince,
                $this->outstanding > 0 || $this->unsent !== '' || !$this->isGreeted => self::BUSY,
                default => self::READY,
            });
        }
    }

    /**
     * Returns the body of the next frame. For an answer of usual size one fread is enough.
     *
     * @throws Broken when the connection ends, the time is up or the frame is longer than $limit
     *     bytes
     */
    public function receive(int $limit, Deadline $deadline, Signals $signals): string
    {
        if ($this->isFlooded) {
            throw Broken::nonsense('the daemon sent more than the answer');
        }
        while (true) {
            $have = strlen($this->received) - $this->taken;
            if ($have >= 4) {
                $length = unpack('N', $this->received, $this->taken)[1];
                if (!self::canBe($length, $limit)) {
                    throw Broken::nonsense('the answer has an impossible length');
                }
                if ($have >= 4 + $length) {
                    $body = substr($this->received, $this->taken + 4, $length);
                    $this->taken += 4 + $length;
                    if ($have === 4 + $length) {
                        $this->received = '';
                        $this->taken = 0;
                    }
                    $this->outstanding--;
                    return $body;
                }
            }
            $signals->dispatch();
            $this->receiveSome($deadline);
        }
    }

    private static function canBe(int $length, int $limit): bool
    {
        return $length > 0 && $length <= $limit;
    }

    private function receiveSome(Deadline $deadline): void
    {
        $this->limit($deadline);
        $bytes = @fread($this->stream, self::READY);
        if ($bytes !== false && $bytes !== '') {
            // less than a frame is left, so this does not copy a long pipeline answer for each of
            // its parts
            if ($this->taken > 0) {
                $this->received = substr($this->received, $this->taken);
                $this->taken = 0;
            }
            $this->received .= $bytes;
            $this->unresponsiveSince = null;
            return;
        }
        $timedOut = stream_get_meta_data($this->stream)['timed_out'];
        throw $timedOut ? Broken::timedOut() : Broken::closed();
    }

    /** Sets the stream's time limit for the next fread or fwrite. */
    private function limit(Deadline $deadline): void
    {
        $left = $deadline->leftMicroseconds();
        if ($left === 0) {
            throw Broken::timedOut();
        }
        stream_set_timeout($this->stream, intdiv($left, 1_000_000), $left % 1_000_000);
    }

    /**
     * Receives answers while it sends requests. Otherwise both sides could wait for each other
     * forever.
     */
    private function sendWhileReceiving(int $limit, Deadline $deadline): void
    {
        stream_set_blocking($this->stream, false);
        try {
            $sent = $this->sendInParts($this->unsent, $this->outstanding, $limit, $deadline);
            $this->unsent = substr($this->unsent, $sent);
        } finally {
            if (is_resource($this->stream)) {
                stream_set_blocking($this->stream, true);
            }
        }
    }

    private function sendInParts(string $bytes, int $answers, int $limit, Deadline $deadline): int
    {
        $length = strlen($bytes);
        $sent = 0;
        $frameAt = $this->taken; // where in the received bytes the next frame begins
        while ($sent < $length && !$deadline->isOver()) {
            $part = @fwrite($this->stream, substr($bytes, $sent, self::SENT_AT_ONCE));
            if ($part === false && feof($this->stream)) {
                return $sent;
            }
            $sent += (int) $part;
            if ($part > 0) {
                $this->unresponsiveSince = null; // the daemon is reading again
            }
            $this->received .= (string) @fread($this->stream, self::READY);
            while (!$this->isFlooded && strlen($this->received) - $frameAt >= 4) {
                $size = unpack('N', $this->received, $frameAt)[1];
                $this->isFlooded = --$answers < 0 || !self::canBe($size, $limit);
                $frameAt += 4 + $size;
            }
            if ($this->isFlooded) {
                return $sent;
            }
            if ((int) $part === 0 && $sent < $length) {
                $this->awaitRoom($deadline);
            }
        }
        return $sent;
    }

    private function awaitRoom(Deadline $deadline): void
    {
        $left = $deadline->leftMicroseconds();
        $read = $write = [$this->stream];
        $except = null;
        if (@stream_select($read, $write, $except, intdiv($left, 1_000_000), $left % 1_000_000) === false) {
            usleep(1_000); // a signal, or a descriptor number that is too high for select()
        }
    }

    /**
     * @return resource|null
     */
    private function tryToConnect(?int &$cause, ?string &$problem)
    {
        $flags = STREAM_CLIENT_CONNECT | ($this->options->keepsConnection ? STREAM_CLIENT_PERSISTENT : 0);
        $stream = @stream_socket_client(
            'unix://' . $this->options->socket,
            $cause,
            $problem,
            $this->options->connectTimeoutSeconds,
            $flags,
        );
        return $stream === false ? null : $stream;
    }

    /**
     * @param resource $stream
     */
    private function adopt($stream): void
    {
        $mark = stream_set_chunk_size($stream, self::BUSY);
        if ($mark >= self::SILENT) {
            $this->awaitSignOfLife($stream, $mark);
        }
        if ($mark >= self::BUSY) {
            @stream_socket_shutdown($stream, STREAM_SHUT_RDWR);
            fclose($stream);
            $this->open();
            return;
        }
        stream_set_chunk_size($stream, self::READY);
        stream_set_blocking($stream, true);
        $this->stream = $stream;
        $this->pid = (int) getmypid();
        $this->wasConnected = true;
        $this->isGreeted = $mark === self::READY;
        if ($this->isGreeted) { // releases locks that an earlier PHP request left behind
            $this->enqueue(self::END_REQUEST);
        }
    }

    /**
     * @param resource $stream
     *
     * @throws ConnectionException when the daemon is still silent
     */
    private function awaitSignOfLife($stream, int $mark): void
    {
        $seconds = self::now() - ($mark - self::SILENT);
        $read = [$stream];
        $none = null;
        if (
            $seconds > self::SILENCE_MAX_SECONDS
            || @stream_select($read, $none, $none, 0, self::MOMENT_MICROSECONDS) !== 0
        ) {
            return;
        }
        stream_set_chunk_size($stream, $mark);
        throw $this->createUnresponsiveException($seconds);
    }

    private function createUnresponsiveException(int $seconds): ConnectionException
    {
        return ConnectionException::because(
            "coatcheck at {$this->options->socket}: the daemon hangs or is overloaded: it still owes an answer after a "
                . "time-out $seconds s ago; nothing was sent"
        );
    }

    private static function now(): int
    {
        return intdiv(hrtime(true), 1_000_000_000);
    }

    private function describe(?int $cause, ?string $problem): string
    {
        return "coatcheck at {$this->options->socket}: " . match (true) {
            in_array($cause, self::MISSING, true) => 'there is no such socket; is the daemon running '
                . '(coatcheck serve), and is this its socket?',
            in_array($cause, self::FORBIDDEN, true) => 'permission denied; this user must be in the group of the '
                . 'socket and may need to enter its directory',
            in_array($cause, self::NOBODY_LISTENS, true) => 'connection refused; the socket is there but no daemon '
                . 'listens on it: start it (coatcheck serve)',
            in_array($cause, self::QUEUE_IS_FULL, true) => sprintf(
                'the daemon did not accept the connection within %g s; it hangs or is overloaded',
                $this->options->connectTimeoutSeconds,
            ),
            default => "cannot connect: $problem",
        };
    }
}
