<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Bucket;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\ExceptionInterface;
use Coatcheck\ProtocolException;
use Coatcheck\RefusedException;
use Coatcheck\TooLargeException;

/**
 * A lazy connection to the daemon with a circuit breaker. After a connection-level error, further
 * calls fail immediately, so a PHP request waits for at most one timeout.
 */
final class Connection
{
    /** Round trips made during this PHP request, including those that the near cache saved. */
    public int $roundTrips = 0;

    /** @var array<string, Bucket> */
    private array $buckets = [];
    private ?TransportInterface $transport = null;
    private ?string $error = null;
    private bool $hasLogged = false;

    /**
     * @param \Closure(): TransportInterface $connect
     * @param bool $evictable whether a full daemon may evict what is written
     */
    public function __construct(private readonly \Closure $connect, private readonly bool $evictable = true)
    {
    }

    /**
     * Reads keys in one round trip, or in none if the extension finds them in the near cache.
     *
     * @param non-empty-list<string> $keys distinct keys
     * @return list<string|false|null>|null the values, with null for a miss and false for a failed
     *     read; null if the daemon is unavailable
     */
    public function read(string $bucket, array $keys): ?array
    {
        if ($this->error !== null) {
            return null;
        }
        try {
            $this->buckets[$bucket] ??= new Bucket($this->transport(), $bucket);
            $values = array_values($this->buckets[$bucket]->mget($keys));
            $this->roundTrips++;
            return $values;
        } catch (ExceptionInterface $e) {
            if (!self::isCallError($e)) {
                $this->openCircuit($e->getMessage());
                return null;
            }
        }
        // The keys or values exceed the size of one message.
        $responses = $this->send(array_map(static fn (string $key) => ['kv.get', ['key' => $key, 'bucket' => $bucket]], $keys));
        return $responses === null ? null : array_map(static fn ($value) => is_object($value) ? false : $value, $responses);
    }

    /**
     * Sends a batch of calls in one round trip.
     *
     * @param array<array-key, array{string, array<string, mixed>}> $calls method and parameters
     * @return array<array-key, mixed>|null responses, indexed like $calls, with an exception in
     *     place of each rejected, oversized or invalid call; null if the daemon is unavailable
     */
    public function send(array $calls): ?array
    {
        if ($this->error !== null) {
            return null;
        }
        $this->roundTrips++;
        try {
            $responses = (new Bucket($this->transport(), '', $this->evictable))->pipeline($calls);
        } catch (TooLargeException $e) { // one call is too large; nothing was sent
            return array_map(
                fn (array $call) => count($calls) === 1 ? $e : $this->send([$call])[0] ?? $e,
                $calls,
            );
        } catch (ExceptionInterface $e) {
            $this->openCircuit($e->getMessage());
            return null;
        }
        foreach ($responses as $response) {
            if ($response instanceof CoatcheckException && !self::isCallError($response)) {
                $this->openCircuit($response->getMessage());
                return null;
            }
            if ($response instanceof ProtocolException) { // indicates a bug
                $this->logOnce($response->getMessage());
            }
        }
        return $responses;
    }

    /** Returns the error that opened the circuit, or null while it is closed. */
    public function error(): ?string
    {
        return $this->error;
    }

    /** Makes all further calls fail immediately. */
    public function openCircuit(string $error): void
    {
        $this->error = $error;
        $this->logOnce("$error. Using a non-persistent object cache for this request");
    }

    /** Lets the next call try the daemon again. */
    public function closeCircuit(): void
    {
        $this->error = null;
    }

    /** Logs only the first message of a PHP request; later errors usually share its cause. */
    public function logOnce(string $message): void
    {
        if (!$this->hasLogged) {
            $this->hasLogged = true;
            error_log(str_starts_with($message, 'coatcheck') ? $message : "coatcheck: $message");
        }
    }

    private function transport(): TransportInterface
    {
        return $this->transport ??= ($this->connect)();
    }

    /** Checks whether an error affects only one call, rather than the whole connection. */
    private static function isCallError(ExceptionInterface $e): bool
    {
        return $e instanceof TooLargeException
            || $e instanceof ProtocolException
            || ($e instanceof RefusedException && !in_array($e->getReason(), ['rate', 'uid', 'waiters'], true));
    }
}
