<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Codec\Decoder;
use Coatcheck\Client\Codec\MalformedMessage;
use Coatcheck\Client\Codec\OversizedMessage;
use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\Exception\ConnectionException;
use Coatcheck\Client\Exception\Failures;
use Coatcheck\Client\Exception\InvalidArgumentException;
use Coatcheck\Client\Exception\ProtocolException;
use Coatcheck\Client\Exception\RequestFailed;
use Coatcheck\Client\Exception\TimeoutException;
use Coatcheck\Client\Exception\TooLargeException;
use Coatcheck\Client\Exception\UnavailableException;

/**
 * Sends requests over a stream socket of PHP, without the extension.
 *
 * - Every read and write has a deadline. A timeout cancels only its own requests: the connection
 *   and its locks survive, and late responses are discarded by ID.
 * - One exchange runs at a time. Concurrent use throws UnavailableException.
 * - A broken connection is replaced once, if nothing of the request was sent or if all its methods
 *   can be sent twice (see Methods).
 * - Locks bound to the connection end with the PHP request, also on a persistent connection.
 *
 * docs/guides/php.md says what it does when the daemon hangs, restarts or is missing.
 */
final class StreamTransport implements Transport
{
    private const PROTOCOL_VERSION = 1;
    private const CLIENT = 'coatcheck-client/1.0.0';
    private const DEFAULT_MAX_FRAME = 16 * 1024 * 1024;

    /** The highest limits.max_frame that a daemon can have. */
    private const HIGHEST_MAX_FRAME = 256 * 1024 * 1024;

    /** The size of an answer's envelope around data that fills a frame. */
    private const FRAME_SLACK = 64 * 1024;

    /**
     * The transport sends a larger request only after the answer to hello, which has the daemon's
     * size limit.
     */
    private const SENT_WITH_HELLO = 64 * 1024;

    /** If a request waits, the daemon is pinged after this part of the time limit. */
    private const PING_AFTER = 0.25;

    /** @var array<string, Link> the persistent connections of this PHP request, by socket */
    private static array $kept = [];

    /** @var \WeakMap<Link, ConnectOptions>|null the connections that have requested bound locks */
    private static ?\WeakMap $lockHolders = null;

    private Link $link;
    private readonly Decoder $decoder;
    private readonly Signals $signals;

    /** Responses with lower IDs belong to canceled requests. */
    private int $firstExpectedId = 0;

    public function __construct(private readonly ConnectOptions $options)
    {
        $this->link = $options->keepsConnection
            ? self::$kept[$options->socket] ??= new Link($options)
            : new Link($options);
        $this->decoder = new Decoder($options->codec === 'plain');
        $this->signals = new Signals();
    }

    public function call(string $method, array $params = []): mixed
    {
        [$answer] = $this->exchange([[$method, $params]]);
        if ($answer instanceof RequestFailed) {
            throw $answer;
        }
        return $answer;
    }

    public function pipeline(array $calls): array
    {
        if ($calls === []) {
            return [];
        }
        $requests = [];
        foreach ($calls as $call) {
            if (!is_array($call) || !is_string($call[0] ?? null) || !is_array($call[1] ?? [])) {
                throw new InvalidArgumentException('a call of a pipeline must be [string method, array params]');
            }
            $requests[] = [$call[0], $call[1] ?? []];
        }
        return array_combine(array_keys($calls), $this->exchange($requests));
    }

    public function socket(): string
    {
        return $this->options->socket;
    }

    /** Client::endRequest() for all stream connections of this process. */
    public static function endRequest(): void
    {
        foreach (self::$lockHolders ?? [] as $link => $options) {
            if (!$link->mayHoldLocks()) {
                continue;
            }
            // A persistent connection can outlive the transport that acquired its locks.
            $transport = new self($options);
            $transport->link = $link;
            try {
                $transport->call('server.end_request', ['worker' => true]);
                $link->sessionTokens = [];
            } catch (RequestFailed) {
                // Either the request is queued for the daemon, or the connection is gone and its
                // locks with it.
            }
        }
    }

    /**
     * @param non-empty-list<array{string, array<string, mixed>}> $requests
     * @return list<mixed> results and failures, in their order
     */
    private function exchange(array $requests): array
    {
        $exchange = new Exchange($requests, $this->options, $this->link->takeIds(count($requests)));
        $this->rejectConcurrentUse($exchange);
        $this->signals->defer();
        $this->link->activeExchange = \WeakReference::create($exchange);
        try {
            return $this->sendWithRetries($exchange);
        } finally {
            $this->link->activeExchange = null;
            $this->link->flushWithoutBlocking();
            $this->resumeSignals($exchange);
        }
    }

    /** If a signal handler throws, the caller never learns of the locks that it was granted. */
    private function resumeSignals(Exchange $exchange): void
    {
        try {
            $this->signals->resume();
        } catch (\Throwable $interruption) {
            $this->cancel($exchange);
            throw $interruption;
        }
    }

    /**
     * Another Fiber, a coroutine, a signal handler or a destructor may run during an exchange.
     *
     * @throws UnavailableException
     */
    private function rejectConcurrentUse(Exchange $exchange): void
    {
        if ($this->link->activeExchange === null) {
            return;
        }
        if ($this->link->activeExchange->get() === null || (error_get_last()['type'] ?? 0) === E_ERROR) {
            $this->link->close(); // exit() or a fatal error ended that exchange in an unknown state
            return;
        }
        throw UnavailableException::because(
            "coatcheck at {$this->options->socket}: {$exchange->requests[0][0]}: another request is in progress "
                . 'on this connection; use a separate client for each concurrent task',
            ['reason' => 'concurrent_use'],
            $this->enqueueReleases($exchange),
        );
    }

    /** @return bool whether the rejected exchange had releases, which are sent regardless */
    private function enqueueReleases(Exchange $exchange): bool
    {
        $releases = $this->link->mayHoldLocks() ? $exchange->encodeReleases() : '';
        $this->link->enqueue($releases);
        return $releases !== '';
    }

    /** @return list<mixed> */
    private function sendWithRetries(Exchange $exchange): array
    {
        try {
            $this->link->awaitRecovery();
        } catch (ConnectionException $unresponsive) {
            $exchange->wasSent = $this->enqueueReleases($exchange);
            throw $exchange->wasSent ? $this->failure($exchange, Broken::timedOut()) : $unresponsive;
        }
        while (true) {
            $heldLocks = $this->link->mayHoldLocks();
            if (!$this->attempt($exchange)) {
                continue;
            }
            $responses = $exchange->answers();
            if (!$exchange->mayBeAskedLater()) {
                return $responses;
            }
            // Only a daemon that is stopping retains the locks of a closed connection.
            if (!$heldLocks || $responses[0]->reason() === 'stopping') {
                $this->link->close();
            }
            $this->link->pause();
            $exchange->forgetSent();
        }
    }

    /** Ends the waits of an exchange, and releases the locks that it was granted. */
    private function cancel(Exchange $exchange): void
    {
        if ($this->link->isAlive()) {
            $ping = Exchange::frame($this->link->takeIds(1), 'server.ping', []);
            $this->link->enqueue($exchange->encodeCancellation() . $ping, 1);
            $this->link->flushWithoutBlocking();
        }
    }

    /**
     * Tries once, over the existing connection or a new one.
     *
     * @return bool false when the connection broke and another attempt is allowed
     */
    private function attempt(Exchange $exchange): bool
    {
        $wasThere = $this->connect($exchange);
        $deadline = Deadline::in($this->options->timeoutSeconds + $exchange->waitSeconds);
        $this->firstExpectedId = $this->link->hasOutstandingResponses() ? $exchange->firstId : 0;
        $isComplete = false;
        try {
            $this->checkSize($exchange, $deadline);
            $this->converse($exchange, $deadline);
            $isComplete = true;
            return true;
        } catch (Broken $broken) {
            $wasGreeted = $this->link->isGreeted;
            if ($broken->how === Broken::TIMED_OUT) {
                $this->link->markUnresponsive();
            } elseif ($broken->how !== Broken::OVERSIZED) {
                $this->link->close();
            }
            if ($broken->how !== Broken::CLOSED || !$exchange->mayBeTriedAgain($wasThere, $wasGreeted)) {
                throw $this->failure($exchange, $broken);
            }
            if (!$wasGreeted) {
                $this->link->pause();
            }
            return false;
        } finally {
            // This also covers an exception from a signal handler, and a destroyed Fiber.
            if (!$isComplete) {
                $this->cancel($exchange);
            }
        }
    }

    /** @return bool true when there was a connection before */
    private function connect(Exchange $exchange): bool
    {
        if ($this->link->isAlive()) {
            return true;
        }
        try {
            $this->link->open();
        } catch (ConnectionException $failure) {
            throw $exchange->wasSent ? ConnectionException::because($failure->getMessage(), [], true) : $failure;
        }
        return false;
    }

    /**
     * Learns the daemon's size limit before a large request is sent, because answers can arrive
     * during the sending.
     */
    private function checkSize(Exchange $exchange, Deadline $deadline): void
    {
        if (strlen($exchange->frames) <= self::SENT_WITH_HELLO) {
            return;
        }
        if ($this->link->maxFrame === null) {
            $id = $this->link->takeIds(1);
            $this->link->enqueue($this->hello($id), 1);
            $this->link->flush($this->limit(), $deadline);
            [, $answered, $error, $result] = $this->receive($deadline);
            $answered === $id || throw Broken::nonsense('the daemon sent an answer without a request');
            $this->takeHello($error, $result);
        }
        if ($exchange->largest > $this->link->maxFrame) {
            throw TooLargeException::because(
                "coatcheck at {$this->options->socket}: {$exchange->requests[0][0]}: the request of {$exchange->largest} bytes "
                    . "is above the daemon's limit of {$this->link->maxFrame} bytes; nothing was sent",
                ['size' => $exchange->largest, 'limit' => $this->link->maxFrame],
            );
        }
    }

    private function converse(Exchange $exchange, Deadline $deadline): void
    {
        $helloId = $this->link->isGreeted ? null : $this->link->takeIds(1);
        if ($helloId !== null) {
            $this->link->enqueue($this->hello($helloId), 1);
        }
        $this->bind($exchange);
        $this->link->enqueue($exchange->frames, count($exchange->requests));
        $unsent = $this->link->flush($this->limit(), $deadline);
        $exchange->wasSent = $exchange->wasSent || $unsent < strlen($exchange->frames);
        $pingId = null;
        while (!$this->link->isGreeted || !$exchange->isComplete() || $pingId !== null) {
            try {
                [, $id, $error, $result] = $this->receive($this->silenceEnds($exchange, $pingId, $deadline));
            } catch (Broken $broken) {
                $mayBeSilent = $exchange->waitSeconds > 0 && $pingId === null && !$deadline->isOver();
                if ($broken->how !== Broken::TIMED_OUT || !$mayBeSilent) {
                    throw $broken;
                }
                $pingId = $this->ping($deadline);
                continue;
            }
            match ($id) {
                $pingId => $pingId = null,
                $helloId => $this->takeHello($error, $result), // server.status may answer first
                default => $exchange->take($id, $error, $result),
            };
        }
        $this->unbind($exchange);
    }

    /**
     * Returns the deadline for the next answer. While a request waits, the daemon is silent for a
     * long time. So it is pinged after a part of the time limit, and has the rest of it to answer.
     */
    private function silenceEnds(Exchange $exchange, ?int $pingId, Deadline $deadline): Deadline
    {
        $part = $pingId === null ? self::PING_AFTER : 1 - self::PING_AFTER;
        return $exchange->waitSeconds > 0 ? $deadline->orIn($part * $this->options->timeoutSeconds) : $deadline;
    }

    /** @return int the id of the ping */
    private function ping(Deadline $deadline): int
    {
        $id = $this->link->takeIds(1);
        $this->link->enqueue(Exchange::frame($id, 'server.ping', []), 1);
        $this->link->flush($this->limit(), $deadline);
        return $id;
    }

    private function hello(int $id): string
    {
        return Exchange::frame($id, 'hello', [
            'version' => self::PROTOCOL_VERSION,
            'client' => self::CLIENT,
            'pid' => getmypid(),
            'sapi' => PHP_SAPI,
        ]);
    }

    private function takeHello(mixed $error, mixed $result): void
    {
        if ($error !== null) {
            $this->link->close();
            throw Failures::ofDaemon($this->options->socket, 'hello', $error);
        }
        $maxFrame = is_array($result) ? $result['max_frame'] ?? null : null;
        if (!is_int($maxFrame) || $maxFrame < 1 || $maxFrame > self::HIGHEST_MAX_FRAME) {
            throw Broken::nonsense('the answer to hello names no max_frame that a daemon can have');
        }
        $this->link->maxFrame = $maxFrame;
        $this->link->isGreeted = true;
    }

    /**
     * Returns the next response.
     *
     * @return array{int, int, mixed, mixed}
     */
    private function receive(Deadline $deadline): array
    {
        do {
            $frame = $this->link->receive($this->limit(), $deadline, $this->signals);
        } while ($this->firstExpectedId > 0 && $this->isLateResponse($frame));
        try {
            $response = $this->decoder->decode($frame);
        } catch (OversizedMessage $oversized) {
            throw Broken::oversized($oversized->getMessage());
        } catch (MalformedMessage $malformed) {
            throw Broken::nonsense("the reply is not a message ({$malformed->getMessage()})");
        }
        if (
            !is_array($response) || !array_is_list($response) || count($response) !== 4
            || $response[0] !== 1 || !is_int($response[1])
        ) {
            throw Broken::nonsense('the reply is not an answer');
        }
        if ($response[1] === 0 && $response[2] !== null) { // our bytes were invalid
            $this->link->close();
            throw Failures::ofDaemon($this->options->socket, 'frame', $response[2]);
        }
        return $response;
    }

    /** Reads only the ID, because a late response may be too large to decode. */
    private function isLateResponse(string $frame): bool
    {
        $head = str_pad(substr($frame, 2, 5), 5, "\0");
        $id = match ($head[0]) {
            "\xce" => unpack('N', $head, 1)[1],
            "\xcd" => unpack('n', $head, 1)[1],
            "\xcc" => ord($head[1]),
            default => ord($head[0]),
        };
        return $id !== 0 && $id < $this->firstExpectedId;
    }

    /** The maximum size of a response, in bytes. */
    private function limit(): int
    {
        // A persistent connection does not remember the limit that an earlier PHP request learned.
        $fallback = $this->link->isGreeted ? self::HIGHEST_MAX_FRAME : self::DEFAULT_MAX_FRAME;
        return ($this->link->maxFrame ?? $fallback) + self::FRAME_SLACK;
    }

    private function bind(Exchange $exchange): void
    {
        foreach ($exchange->requests as [$method, $params]) {
            if (!Methods::mayBind($method, $params)) {
                continue;
            }
            if (isset($params['name'])) {
                $this->link->mayHoldNamedLocks = true;
            } else {
                $this->link->sessionTokens[(string) $params['token']] = true;
            }
            $this->registerLockHolder();
        }
    }

    private function unbind(Exchange $exchange): void
    {
        if ($this->link->sessionTokens === []) {
            return;
        }
        $answers = $exchange->answers();
        foreach ($exchange->requests as $index => [$method, $params]) {
            if (isset($params['token']) && Methods::unbinds($method, $params, $answers[$index])) {
                unset($this->link->sessionTokens[(string) $params['token']]);
            }
        }
    }

    /**
     * In a web server the connection can outlive the PHP request: it is persistent, or a child
     * process has inherited it. Its locks are released after the shutdown functions that are
     * already registered, because one of them writes the session.
     */
    private function registerLockHolder(): void
    {
        if (self::$lockHolders === null && PHP_SAPI !== 'cli') {
            register_shutdown_function(static fn () => register_shutdown_function(static function (): void {
                foreach (self::$lockHolders as $link => $options) {
                    $link->endRequest();
                }
            }));
        }
        self::$lockHolders ??= new \WeakMap();
        self::$lockHolders[$this->link] = $this->options;
    }

    private function failure(Exchange $exchange, Broken $broken): RequestFailed
    {
        // After a timeout, unsent requests stay queued.
        $isUnknown = $exchange->wasSent || $broken->how === Broken::TIMED_OUT;
        $message = "coatcheck at {$this->options->socket}: {$exchange->requests[0][0]}: {$broken->getMessage()}"
            . ($isUnknown && !$exchange->isResendable ? '; whether it was carried out is unknown' : '');
        return match ($broken->how) {
            Broken::TIMED_OUT => TimeoutException::because($message, [], $isUnknown),
            Broken::NONSENSE, Broken::OVERSIZED => ProtocolException::because($message, [], $isUnknown),
            default => ConnectionException::because($message, [], $isUnknown),
        };
    }
}
