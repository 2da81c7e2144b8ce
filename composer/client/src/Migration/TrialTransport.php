<?php

declare(strict_types=1);

namespace Coatcheck\Client\Migration;

use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\LockHolder;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Client\Transport\Deadline;
use Coatcheck\Client\Transport\StreamTransport;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\ConnectionException;
use Coatcheck\OutcomeUnknownException;
use Coatcheck\TimeoutException;
use Coatcheck\UnavailableException;

/**
 * The session handler's transport in the trial stage. Once a PHP request has given up on a lock, it
 * waits for no other. Once it has given up on a response, it sends nothing more.
 *
 * It has a stream connection of its own, even if the extension is loaded. Closing that releases the
 * session's lock without another wait, and affects neither the application's locks nor its cache.
 *
 * @internal
 */
final class TrialTransport implements TransportInterface
{
    private const TIMEOUT_MS = 250;

    /** When a worker tries again if it never announces the end of a request. */
    private const RETRY_SECONDS = 10;

    /** These are static because a request can have several handlers, such as one for each tenant. */
    private static ?Deadline $skipsLockWaitsUntil = null;
    private static ?Deadline $skipsRequestsUntil = null;

    private ?StreamTransport $stream = null;

    public function __construct(private readonly string $socket)
    {
    }

    public static function endRequest(): void
    {
        self::$skipsLockWaitsUntil = null;
        self::$skipsRequestsUntil = null;
    }

    public function call(string $method, array $params = []): mixed
    {
        $mayWaitForLock = $method === 'session.open' && isset($params['wait_ms']);
        return $this->sendOrGiveUp(
            static fn (StreamTransport $stream) => $mayWaitForLock ? self::openSession($stream, $params) : $stream->call($method, $params),
        );
    }

    public function pipeline(array $calls): array
    {
        return $this->sendOrGiveUp(static fn (StreamTransport $stream) => $stream->pipeline($calls));
    }

    public function socket(): string
    {
        return $this->socket;
    }

    /** @param array<string, mixed> $params */
    private static function openSession(StreamTransport $stream, #[\SensitiveParameter] array $params): mixed
    {
        // The daemon would spend a lock wait on an election too, in addition to the timeout.
        $response = $stream->call('session.open', ['wait_ms' => 0] + $params);
        if (empty($response['timed_out']) || self::isPending(self::$skipsLockWaitsUntil)) {
            return $response;
        }
        $response = $stream->call('session.open', ['wait_ms' => min($params['wait_ms'], self::TIMEOUT_MS)] + $params);
        if (!empty($response['timed_out'])) {
            self::$skipsLockWaitsUntil = Deadline::in(self::RETRY_SECONDS);
            Stage::Trial->log(sprintf(
                'route %s would block on session %s: %s',
                $params['route'] ?? 'unknown script',
                SessionHandle::of($params['id']),
                LockHolder::describe($response['holder'] ?? null),
            ));
        }
        return $response;
    }

    /** @param \Closure(StreamTransport): mixed $send */
    private function sendOrGiveUp(\Closure $send): mixed
    {
        if (self::isPending(self::$skipsRequestsUntil)) {
            $this->disconnect();
            throw new ConnectionException("coatcheck at $this->socket: this request has given up on the daemon; nothing was sent");
        }
        $timeouts = ['connect_timeout' => self::TIMEOUT_MS / 1000, 'timeout' => self::TIMEOUT_MS / 1000];
        $this->stream ??= new StreamTransport(new ConnectOptions($this->socket, $timeouts, failsFast: true));
        try {
            return $send($this->stream);
        } catch (ConnectionException | OutcomeUnknownException | TimeoutException | UnavailableException $exception) {
            self::$skipsRequestsUntil = Deadline::in(self::RETRY_SECONDS);
            $this->disconnect();
            throw $exception;
        }
    }

    private function disconnect(): void
    {
        $this->stream?->close();
        $this->stream = null;
    }

    private static function isPending(?Deadline $deadline): bool
    {
        return $deadline !== null && !$deadline->hasExpired();
    }
}
