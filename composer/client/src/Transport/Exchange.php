<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Codec\Encoder;
use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\Exception\Failures;
use Coatcheck\Client\Exception\UnavailableException;

/**
 * Requests that are sent together, and the answers received so far.
 *
 * @internal
 */
final class Exchange
{
    public readonly string $frames;

    /** The size of the largest frame, in bytes. */
    public readonly int $largest;

    /**
     * How long the requests ask the daemon to wait. This is added to the time limit for an answer.
     */
    public readonly float $waitSeconds;

    /** True when the requests can be sent twice without harm. */
    public readonly bool $isResendable;

    /** True when any attempt has sent bytes of a request. */
    public bool $wasSent = false;

    private Deadline $bridgeUntil;
    private Deadline $startUntil;
    private bool $wasResent = false;
    private bool $isInDoubt = false;
    private bool $lostDaemon = false;

    /** @var array<int, mixed> results and failures by the index of their request */
    private array $answers = [];

    /**
     * @param non-empty-list<array{string, array<string, mixed>}> $requests
     */
    public function __construct(
        public readonly array $requests,
        private readonly ConnectOptions $options,
        public readonly int $firstId,
    ) {
        $frames = '';
        $largest = 0;
        $wait = 0.0;
        $isResendable = true;
        foreach ($requests as $index => [$method, $params]) {
            $frame = self::frame($firstId + $index, $method, $params);
            $frames .= $frame;
            $largest = max($largest, strlen($frame) - 4);
            $wait = max($wait, Methods::requestedWaitSeconds($method, $params));
            $isResendable = $isResendable && Methods::isIdempotent($method, $params);
        }
        $this->frames = $frames;
        $this->largest = $largest;
        $this->waitSeconds = $wait;
        $this->bridgeUntil = Deadline::in($options->connectTimeoutSeconds);
        $this->startUntil = $this->startLimit();
        $this->isResendable = $isResendable;
    }

    /**
     * A request in its frame.
     *
     * @param array<string, mixed> $params
     */
    public static function frame(int $id, string $method, array $params): string
    {
        $body = "\x94\x00" . Encoder::integer($id) . Encoder::string($method)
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
        $body = "\x93\x02" . Encoder::string($method) . ($params === [] ? "\x80" : Encoder::encode($params));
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

    /** Called when the daemon said that it carried nothing out. */
    public function forgetSent(): void
    {
        $this->wasSent = false;
        $this->answers = [];
    }

    /**
     * Decides whether to try again after a connection broke. True once at most, and never if a
     * repeated request could do harm. But when a daemon is killed, the kernel can close its
     * connections before the socket on which it listens. A new connection then breaks too, before
     * hello is answered. Such attempts do not count.
     *
     * @param bool $wasOld whether the connection existed before this exchange. If it did and
     *     nothing was sent, only the previous daemon has gone, and the new attempt does not count
     * @param bool $isHeard whether the daemon has answered hello on the connection
     */
    public function mayBeTriedAgain(bool $wasOld, bool $isHeard): bool
    {
        if ($this->answers !== []) {
            return false;
        }
        if ($wasOld) {
            $this->lostDaemon = true;
            $this->bridgeUntil = Deadline::in($this->options->connectTimeoutSeconds);
        }
        if ($wasOld && !$this->wasSent) {
            return true;
        }
        if ($this->wasSent && !$this->isResendable) {
            return false;
        }
        if ($this->wasResent) {
            return !$isHeard && $this->lostDaemon && !$this->bridgeUntil->isOver();
        }
        $this->isInDoubt = $this->wasSent;
        return $this->wasResent = true;
    }

    /** @throws Broken when the answer belongs to no open request */
    public function take(mixed $id, mixed $error, mixed $result): void
    {
        $index = is_int($id) ? $id - $this->firstId : -1;
        if (!isset($this->requests[$index]) || array_key_exists($index, $this->answers)) {
            throw Broken::nonsense('the daemon sent an answer without a request');
        }
        $this->answers[$index] = $error === null
            ? $result
            : Failures::ofDaemon($this->options->socket, $this->requests[$index][0], $error, $this->isInDoubt);
    }

    public function isComplete(): bool
    {
        return count($this->answers) === count($this->requests);
    }

    /**
     * Decides whether to repeat a single request that the daemon refused for a temporary reason. A
     * daemon that starts or stops keeps the locks of its clients, and the next one knows them.
     */
    public function mayBeAskedLater(): bool
    {
        $answer = count($this->requests) === 1 ? $this->answers[0] : null;
        if (!$answer instanceof UnavailableException) {
            return false;
        }
        if ($answer->reason() === 'stopping') {
            $this->startUntil = $this->startLimit(); // the request may have waited before
            return true;
        }
        return $answer->reason() === 'starting'
            ? !$this->startUntil->isOver()
            : $answer->reason() === '' && !$this->bridgeUntil->isOver();
    }

    /** The time limit for a daemon that starts. */
    private function startLimit(): Deadline
    {
        return Deadline::in($this->options->timeoutSeconds + Methods::startSeconds(...$this->requests[0]));
    }

    /** @return list<mixed> results and failures in the order of the requests */
    public function answers(): array
    {
        ksort($this->answers);
        return array_values($this->answers);
    }
}
