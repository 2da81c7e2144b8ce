<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\ExceptionInterface;
use Coatcheck\ProtocolException;
use Coatcheck\RefusedException;
use Coatcheck\TooLargeException;

/**
 * The connection to the daemon, with a circuit breaker: after a failure that is not specific to one
 * call, this PHP request logs once and sends nothing more, so it never waits for two timeouts.
 */
final class Daemon
{
    /** How often this request has waited for a response. */
    public int $roundTrips = 0;

    private ?TransportInterface $transport = null;
    private ?string $trouble = null;
    private bool $hasLogged = false;

    /** @param \Closure(): TransportInterface $connect */
    public function __construct(private readonly \Closure $connect)
    {
    }

    /**
     * Sends several requests in one round trip.
     *
     * @param array<array-key, array{string, array<string, mixed>}> $calls
     * @return array<array-key, mixed>|null the responses by the keys of the calls; null when the
     *     daemon is unavailable. A refused, oversized or invalid request yields
     *     a CoatcheckException
     */
    public function ask(array $calls): ?array
    {
        if ($this->trouble !== null) {
            return null;
        }
        $this->roundTrips++;
        try {
            $responses = $this->transport()->pipeline($calls);
        } catch (TooLargeException $failure) { // one call is too large; nothing was sent
            return array_map(
                fn (array $call) => count($calls) === 1 ? $failure : $this->ask([$call])[0] ?? $failure,
                $calls,
            );
        } catch (ExceptionInterface $failure) {
            $this->giveUp($failure);
            return null;
        }
        foreach ($responses as $response) {
            if ($response instanceof CoatcheckException && !self::isAboutOneCall($response)) {
                $this->giveUp($response);
                return null;
            }
            if ($response instanceof ProtocolException) { // this does not happen to a valid call
                $this->log($response->getMessage());
            }
        }
        return $responses;
    }

    /** The reason why the daemon is unavailable; null when no failure is known. */
    public function trouble(): ?string
    {
        return $this->trouble;
    }

    /** Forgets earlier failures, so that the daemon is retried. */
    public function tryAgain(): void
    {
        $this->trouble = null;
    }

    /**
     * Writes at most one line for each PHP request, because later failures usually have the same
     * cause.
     */
    public function log(string $line): void
    {
        if (!$this->hasLogged) {
            $this->hasLogged = true;
            error_log(str_starts_with($line, 'coatcheck') ? $line : "coatcheck: $line");
        }
    }

    private function transport(): TransportInterface
    {
        return $this->transport ??= ($this->connect)();
    }

    private function giveUp(\Throwable $failure): void
    {
        $this->trouble = $failure->getMessage();
        $this->log("{$this->trouble}. The object cache of this request lives in its own memory");
    }

    /** True when the failure concerns one call only, so the daemon itself works. */
    private static function isAboutOneCall(CoatcheckException $failure): bool
    {
        return $failure instanceof TooLargeException
            || $failure instanceof ProtocolException
            || ($failure instanceof RefusedException && !in_array($failure->getReason(), ['rate', 'uid', 'waiters'], true));
    }
}
