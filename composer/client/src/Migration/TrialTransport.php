<?php

declare(strict_types=1);

namespace Coatcheck\Client\Migration;

use Coatcheck\Client\ConnectOptions;
use Coatcheck\Client\Process;
use Coatcheck\Client\Transport\Deadline;
use Coatcheck\Client\Transport\StreamTransport;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\Client\Transport\UnixSocket;
use Coatcheck\ConnectionException;
use Coatcheck\OutcomeUnknownException;
use Coatcheck\TimeoutException;
use Coatcheck\UnavailableException;

/**
 * The session handler's transport in the trial stage. It waits for no lock. Once it has given up on a
 * response, it pauses: the site's requests send nothing for ten seconds.
 *
 * It has a stream connection of its own, even if the extension is loaded. Closing that releases the
 * session's lock without another wait, and affects neither the application's locks nor its cache.
 *
 * @internal
 */
final class TrialTransport implements TransportInterface
{
    private const TIMEOUT_MS = 50;
    private const PAUSE_SECONDS = 10;

    /** This is static because a request can have several handlers, such as one for each tenant. */
    private static ?Deadline $pausedUntil = null;

    private ?StreamTransport $stream = null;

    public function __construct(private readonly string $socket)
    {
    }

    public static function isPaused(): bool
    {
        return self::$pausedUntil !== null && !self::$pausedUntil->hasExpired();
    }

    public function call(string $method, array $params = []): mixed
    {
        if (isset($params['wait_ms'])) {
            $params['wait_ms'] = 0;
        }
        return $this->sendOrGiveUp(static fn (StreamTransport $stream) => $stream->call($method, $params));
    }

    public function pipeline(array $calls): array
    {
        return $this->sendOrGiveUp(static fn (StreamTransport $stream) => $stream->pipeline($calls));
    }

    public function socket(): string
    {
        return $this->socket;
    }

    /** @param \Closure(StreamTransport): mixed $send */
    private function sendOrGiveUp(\Closure $send): mixed
    {
        if ($this->stream === null && !self::isPaused() && $this->hasRecentMarker()) {
            self::$pausedUntil = Deadline::in(self::PAUSE_SECONDS);
        }
        if (self::isPaused()) {
            $this->disconnect();
            throw new ConnectionException("coatcheck at $this->socket: the trial is paused; nothing was sent");
        }
        $timeouts = ['connect_timeout' => self::TIMEOUT_MS / 1000, 'timeout' => self::TIMEOUT_MS / 1000];
        $this->stream ??= new StreamTransport(new ConnectOptions($this->socket, $timeouts, failsFast: true));
        try {
            return $send($this->stream);
        } catch (ConnectionException | OutcomeUnknownException | TimeoutException | UnavailableException $exception) {
            self::$pausedUntil = Deadline::in(self::PAUSE_SECONDS);
            $this->disconnect();
            Stage::Trial->log('failed to reach coatcheck; skipping it for ' . self::PAUSE_SECONDS . " s: {$exception->getMessage()}");
            Process::suppressWarnings($this->renewMarker(...));
            throw $exception;
        }
    }

    private function disconnect(): void
    {
        $this->stream?->close();
        $this->stream = null;
    }

    /** php-fpm keeps no variable between requests. Each user has a marker, because only its owner can renew it. */
    private function markerPath(): string
    {
        $user = function_exists('posix_geteuid') ? posix_geteuid() : PHP_SAPI;
        return sys_get_temp_dir() . "/coatcheck-trial-$user-" . md5(__DIR__ . $this->socket);
    }

    private function hasRecentMarker(): bool
    {
        return abs(time() - (int) UnixSocket::readModificationTime($this->markerPath())) < self::PAUSE_SECONDS;
    }

    /** The marker is a directory, because touch() would follow another user's symbolic link. */
    private function renewMarker(): void
    {
        rmdir($this->markerPath());
        mkdir($this->markerPath(), 0o700);
    }
}
