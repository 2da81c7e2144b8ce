<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Bucket;
use Coatcheck\Client\Reason;
use Coatcheck\Client\Transport\Protocol;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\ConnectionException;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\OutcomeUnknownException;
use Coatcheck\ProtocolException;
use Coatcheck\RefusedException;
use Coatcheck\TooLargeException;
use Coatcheck\UnavailableException;

/**
 * Sends calls to the daemon, and waits for one that restarts. Every method throws a
 * CoatcheckException in any other outage.
 */
final class Channel
{
    /** These last until an operator acts. */
    public const PERMISSION_REASONS = [Reason::PERMISSION_DENIED, Reason::UID, Reason::NOT_SITE_USER];

    /** How long a call is retried while the daemon reports that it is restarting. */
    private const MAX_RESTART_SECONDS = 30;
    private const RETRY_DELAY_MICROSECONDS = 50_000;

    /** @param TransportInterface|null $transport by default, that of the settings' DSN */
    public function __construct(private readonly Settings $settings, private ?TransportInterface $transport = null)
    {
    }

    /**
     * Reads keys in one round trip, or in none if the extension finds them in the near cache.
     *
     * @param non-empty-list<string> $keys distinct keys
     * @return list<string|false|null> the values, with null for a miss and false for a failed read
     */
    public function read(string $bucket, array $keys): array
    {
        try {
            return array_values($this->runRoundTrip($bucket, static fn (Bucket $bucket) => $bucket->mget($keys)));
        } catch (CoatcheckException $e) {
            if (!self::isCallError($e) && !self::isTransient($e)) {
                throw $e;
            }
        }
        // The daemon is restarting, or the keys or values exceed the size of one message.
        $responses = $this->send(array_map(static fn (string $key) => ['kv.get', ['key' => $key, 'bucket' => $bucket]], $keys));
        return array_map(static fn ($value) => is_object($value) ? false : $value, array_values($responses));
    }

    /**
     * Sends a batch of calls in one round trip.
     *
     * @param array<array-key, array{string, array<string, mixed>}> $calls method and parameters
     * @param bool $isIdempotent whether a call may be repeated if a restart has left its outcome
     *     unknown. Otherwise, its response is that exception
     * @return array<array-key, mixed> responses, indexed like $calls, with an exception in place of
     *     each rejected, oversized or invalid call
     */
    public function send(array $calls, bool $isIdempotent = true): array
    {
        $deadline = hrtime(true) + self::MAX_RESTART_SECONDS * 1e9;
        $responses = [];
        while (true) {
            $responses = array_replace($responses, $this->sendOnce($calls));
            foreach (array_intersect_key($responses, $calls) as $id => $response) {
                if (!$response instanceof CoatcheckException || self::isCallError($response)) {
                    unset($calls[$id]);
                } elseif (!self::isTransient($response) || hrtime(true) > $deadline) {
                    throw $response;
                } elseif (!$isIdempotent && $response->isOutcomeUnknown()) {
                    unset($calls[$id]);
                }
            }
            if ($calls === []) {
                return $responses;
            }
            usleep(self::RETRY_DELAY_MICROSECONDS);
        }
    }

    /** Reports whether the daemon is known to speak a minor version of the protocol. */
    public function supports(int $minorVersion): bool
    {
        return $this->transport !== null && Protocol::supports($this->transport, $minorVersion);
    }

    /** Checks whether an error affects only one call, rather than the whole connection. */
    public static function isCallError(CoatcheckException $e): bool
    {
        return $e instanceof TooLargeException
            || $e instanceof ProtocolException
            || ($e instanceof RefusedException && !in_array($e->getReason(), [Reason::RATE, Reason::WAITERS, ...self::PERMISSION_REASONS], true));
    }

    /**
     * @param array<array-key, array{string, array<string, mixed>}> $calls
     * @return array<array-key, mixed> a result or an exception for each call
     */
    private function sendOnce(array $calls): array
    {
        try {
            return $this->runRoundTrip('', static fn (Bucket $bucket) => $bucket->pipeline($calls));
        } catch (CoatcheckException $e) {
            $responses = array_fill_keys(array_keys($calls), $e);
        }
        if ($e instanceof TooLargeException && count($calls) > 1) { // nothing was sent
            foreach ($calls as $id => $call) {
                [$responses[$id]] = $this->sendOnce([$call]);
            }
        }
        return $responses;
    }

    /**
     * The extension takes its timeouts from INI settings. Sessions and other clients share those, so
     * they change only for the duration of the call.
     *
     * @param \Closure(Bucket): array<array-key, mixed> $call
     * @return array<array-key, mixed>
     */
    private function runRoundTrip(string $bucket, \Closure $call): array
    {
        $this->transport ??= $this->settings->client()->getTransport();
        $previous = [];
        foreach ($this->settings->extensionTimeouts as $name => $milliseconds) {
            $previous[$name] = ini_set($name, $milliseconds);
        }
        try {
            return $call(new Bucket($this->transport, $bucket, $this->settings->evictable));
        } finally {
            foreach (array_filter($previous) as $name => $milliseconds) {
                ini_set($name, $milliseconds);
            }
        }
    }

    /**
     * Checks whether a restart or a leader change has interrupted a call. A failure to connect is
     * final, because the transport has already waited if the daemon was restarting.
     */
    private static function isTransient(CoatcheckException $e): bool
    {
        if ($e instanceof ConnectionException) {
            return $e->isOutcomeUnknown();
        }
        return ($e instanceof UnavailableException || $e instanceof OutcomeUnknownException)
            && in_array($e->getReason(), [Reason::STARTING, Reason::STOPPING, ''], true);
    }
}
