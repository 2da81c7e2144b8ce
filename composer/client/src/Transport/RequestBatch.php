<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Codec\Encoder;
use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\ExceptionFactory;
use Coatcheck\Client\Reason;
use Coatcheck\UnavailableException;

/**
 * A batch of pipelined requests, with its retry state and the responses received so far.
 *
 * @internal
 */
final class RequestBatch
{
    public readonly string $frames;

    /** The size of the largest frame, in bytes. */
    public readonly int $largestFrameBytes;

    /** The longest blocking wait in the batch. It extends the response timeout. */
    public readonly float $waitSeconds;

    /** Whether every request in the batch is safe to retry. */
    public readonly bool $isIdempotent;

    /** Whether any attempt has written at least one byte of a request. */
    public bool $wasSent = false;

    private Deadline $reconnectDeadline;
    private Deadline $startupDeadline;
    private bool $wasRetried = false;
    private bool $mayHaveExecuted = false;

    /** @var array<int, mixed> results and exceptions by request index */
    private array $responses = [];

    /**
     * @param non-empty-list<array{string, array<string, mixed>}> $requests
     */
    public function __construct(
        public readonly array $requests,
        private readonly ConnectOptions $options,
        public readonly int $firstId,
    ) {
        $frames = '';
        $largestFrameBytes = 0;
        $wait = 0.0;
        $isIdempotent = true;
        foreach ($requests as $index => [$method, $params]) {
            $frame = self::encodeRequest($firstId + $index, $method, $params);
            $frames .= $frame;
            $largestFrameBytes = max($largestFrameBytes, strlen($frame) - 4);
            $wait = max($wait, Methods::requestedWaitSeconds($method, $params));
            $isIdempotent = $isIdempotent && Methods::isIdempotent($method, $params);
        }
        $this->frames = $frames;
        $this->largestFrameBytes = $largestFrameBytes;
        $this->waitSeconds = $wait;
        $this->reconnectDeadline = Deadline::in($options->connectTimeoutSeconds);
        $this->startupDeadline = $this->createStartupDeadline();
        $this->isIdempotent = $isIdempotent;
    }

    /**
     * Encodes a request as a length-prefixed frame.
     *
     * @param array<string, mixed> $params
     */
    public static function encodeRequest(int $id, string $method, array $params): string
    {
        $body = "\x94\x00" . Encoder::encodeInteger($id) . Encoder::encodeString($method)
            . ($params === [] ? "\x80" : Encoder::encode($params));
        return pack('N', strlen($body)) . $body;
    }

    /**
     * Returns the frame of a request that gets no response.
     *
     * @param array<string, mixed> $params
     */
    public static function encodeNotification(string $method, array $params): string
    {
        $body = "\x93\x02" . Encoder::encodeString($method) . ($params === [] ? "\x80" : Encoder::encode($params));
        return pack('N', strlen($body)) . $body;
    }

    public function encodeCancellation(): string
    {
        return self::encodeNotification('server.cancel', ['request_id' => $this->firstId, 'count' => count($this->requests)]);
    }

    /** Returns the requests that release locks, as notifications. */
    public function encodeReleases(): string
    {
        $releases = array_filter($this->requests, static fn (array $request) => Methods::isRelease($request[0]));
        return implode(array_map(static fn (array $request) => self::encodeNotification(...$request), $releases));
    }

    /** Resets the batch after the daemon has confirmed that it executed nothing. */
    public function resetForRetry(): void
    {
        $this->wasSent = false;
        $this->responses = [];
    }

    /**
     * Records a lost connection and returns whether to retry. A batch is retried once, and only if
     * it is idempotent or was never sent.
     *
     * Two cases do not count toward that limit: a reused connection that was already closed, and a
     * failed handshake within the reconnect window. The latter occurs because the kernel can close
     * a killed daemon's connections before its listening socket.
     *
     * @param bool $wasReused whether the connection predates this attempt
     * @param bool $wasEstablished whether the handshake had completed
     */
    public function handleDisconnect(bool $wasReused, bool $wasEstablished): bool
    {
        if ($this->responses !== []) {
            return false;
        }
        if ($this->wasSent && !$this->isIdempotent) {
            return false;
        }
        $wasStale = $wasReused && !$this->wasSent;
        if ($this->wasRetried && !$wasStale) {
            $awaitsRestart = !$this->options->failsFast && !$this->reconnectDeadline->hasExpired();
            return !$wasEstablished && $awaitsRestart;
        }
        $this->reconnectDeadline = Deadline::in($this->options->connectTimeoutSeconds);
        if (!$wasStale) {
            $this->mayHaveExecuted = $this->wasSent;
            $this->wasRetried = true;
        }
        return true;
    }

    /** @throws TransportException if the ID matches no pending request */
    public function addResponse(mixed $id, mixed $error, mixed $result): void
    {
        $index = is_int($id) ? $id - $this->firstId : -1;
        if (!isset($this->requests[$index]) || array_key_exists($index, $this->responses)) {
            throw TransportException::malformed('unexpected response ID');
        }
        $this->responses[$index] = $error === null
            ? $result
            : ExceptionFactory::fromResponse($this->options->socket, $this->requests[$index][0], $error, $this->mayHaveExecuted);
    }

    public function isComplete(): bool
    {
        return count($this->responses) === count($this->requests);
    }

    /**
     * Returns whether to retry a batch that was refused as a whole because the daemon is starting or
     * stopping. Locks survive such a restart. Retrying only some requests would reorder them.
     */
    public function shouldRetryUnavailable(): bool
    {
        if ($this->options->failsFast) {
            return false;
        }
        foreach ($this->responses as $response) {
            if (!$response instanceof UnavailableException) {
                return false;
            }
        }
        $response = $this->responses[0];
        if ($response->getReason() === Reason::STOPPING) {
            // The old deadline may have passed while the request was blocked.
            $this->startupDeadline = $this->createStartupDeadline();
            return true;
        }
        return $response->getReason() === Reason::STARTING
            ? !$this->startupDeadline->hasExpired()
            : $response->getReason() === '' && !$this->reconnectDeadline->hasExpired();
    }

    private function createStartupDeadline(): Deadline
    {
        return Deadline::in($this->options->timeoutSeconds + Methods::startupWaitSeconds(...$this->requests[0]));
    }

    /**
     * Breaks the reference cycle between this batch and the traces of its exceptions. It would
     * delay the destructors of all arguments on the stack, including those that release locks.
     */
    public function discardResponses(): void
    {
        $this->responses = [];
    }

    /** Returns the result or exception of one request of a complete batch. */
    public function response(int $index): mixed
    {
        return $this->responses[$index];
    }

    /** @return list<mixed> results and exceptions in request order */
    public function responses(): array
    {
        ksort($this->responses);
        return array_values($this->responses);
    }
}
