<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Process;
use Coatcheck\Client\Reason;
use Coatcheck\Client\Transport\TransportInterface;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\ProtocolException;

/**
 * A lazy connection to the buckets of one installation, with a circuit breaker.
 *
 * An outage ends the PHP request or, in graceful mode, makes all further calls fail immediately, so
 * that the request waits for at most one timeout.
 */
final class Connection
{
    /** Longer group names are hashed, because a bucket name has at most 255 bytes. */
    private const MAX_GROUP_BYTES = 128;

    /** How long a command reads from the cache before it looks for a mark again. */
    private const REVALIDATION_NANOSECONDS = 1e9;

    /** Round trips made during this PHP request, including those that the near cache saved. */
    public int $roundTrips = 0;

    private readonly Channel $channel;
    private string $bucketPrefix;
    private CacheSource $source = CacheSource::Settings;
    private Circuit $circuit = Circuit::Closed;

    /** Why the circuit last opened. */
    private ?string $cause = null;
    private bool $hasLogged = false;

    /** When the selection was last compared with the database, on the clock of hrtime(). */
    private int|float $validatedAt = 0;

    /** @param TransportInterface|null $transport by default, that of the settings' DSN */
    public function __construct(private readonly Settings $settings, ?TransportInterface $transport = null)
    {
        $this->channel = new Channel($settings, $transport);
        $this->bucketPrefix = $settings->bucketPrefixOf(CacheRow::ORIGINAL_NAME);
    }

    /** Switches to the cache that the database names. If there is none, the circuit stays open. */
    public function selectCache(): void
    {
        $options = OptionsTable::open();
        $this->source = $options === null ? CacheSource::Directory : CacheSource::Database;
        $this->circuit = Circuit::Selecting;
        $this->validatedAt = hrtime(true);
        try {
            $selector = new CacheSelector($this->settings, $this->channel);
            $name = $options === null ? $selector->findLastName() : WriteWatcher::start($options)->selectCache($selector)->name;
            $this->bucketPrefix = $this->settings->bucketPrefixOf($name);
            $this->circuit = Circuit::Closed;
        } catch (UnusableCacheException $e) {
            $this->circuit = $e instanceof OtherStoreException ? Circuit::OtherStore : Circuit::Open;
            $this->cause = $e->getMessage();
        } catch (CoatcheckException $e) {
            $this->fail($e);
        }
    }

    /** Selects again if the cache has been marked, moved or restored, which a new request would find. */
    public function revalidateSelection(): void
    {
        $watcher = WriteWatcher::current();
        if ($this->source === CacheSource::Database && $this->isAvailable() && $watcher?->mayQuery()) {
            $this->validatedAt = hrtime(true);
            if (!$watcher->validateCache()) {
                $this->selectCache();
            }
        }
    }

    /** A command can run for hours, and no page may come to flush the cache. */
    public function revalidateSelectionIfDue(): void
    {
        if (hrtime(true) - $this->validatedAt >= self::REVALIDATION_NANOSECONDS && Process::isCli()) {
            $this->revalidateSelection();
        }
    }

    /** Checks whether the cache was selected without the database, which has been connected since. */
    public function isSelectionOutdated(): bool
    {
        return $this->source === CacheSource::Directory && OptionsTable::open() !== null;
    }

    /** A shortened name is longer than any name that is left as it is, so they cannot collide. */
    public static function shorten(string $name, int $maxBytes): string
    {
        return strlen($name) > $maxBytes ? substr($name, 0, $maxBytes) . hash('sha256', $name) : $name;
    }

    public function bucketOf(string $group): string
    {
        return $this->bucketPrefix . self::shorten($group, self::MAX_GROUP_BYTES);
    }

    /**
     * @param non-empty-list<string> $keys distinct keys
     * @return list<string|false|null>|null as returned by Channel::read(); null if the circuit is open
     */
    public function read(string $group, array $keys): ?array
    {
        if (!$this->beginRoundTrip()) {
            return null;
        }
        try {
            return $this->channel->read($this->bucketOf($group), $keys);
        } catch (CoatcheckException $e) {
            $this->fail($e);
            return null;
        }
    }

    /**
     * @param array<array-key, array{string, array<string, mixed>}> $calls
     * @return array<array-key, mixed>|null as returned by Channel::send(); null if the circuit is open
     */
    public function send(array $calls, bool $isIdempotent = true): ?array
    {
        if (!$this->beginRoundTrip()) {
            WriteWatcher::current()?->noteMissedInvalidation();
            return null;
        }
        try {
            $responses = $this->channel->send($calls, $isIdempotent);
        } catch (CoatcheckException $e) {
            $this->fail($e);
            return null;
        }
        foreach ($responses as $id => $response) {
            if ($response instanceof CoatcheckException && self::isRefusedInvalidation($calls[$id][0], $response)) {
                WriteWatcher::current()?->noteMissedInvalidation();
            }
            if ($response instanceof ProtocolException) { // indicates a bug
                $this->logOnce($response->getMessage());
            }
        }
        return $responses;
    }

    /** Reports whether the daemon is known to speak a minor version of the protocol. */
    public function supports(int $minorVersion): bool
    {
        try {
            return $this->isAvailable() && $this->channel->supports($minorVersion);
        } catch (CoatcheckException) {
            return false; // the next call handles the outage
        }
    }

    /**
     * Flushes a group of all sites, and returns whether that is certain to take effect.
     *
     * @param string|null $group null for all groups
     */
    public function flush(?string $group = null): bool
    {
        if ($this->isInOtherStore()) {
            WriteWatcher::current()?->requireMark();
            WriteWatcher::current()?->noteMissedInvalidation();
            return true;
        }
        $params = $group === null ? ['bucket' => $this->bucketPrefix, 'by_prefix' => true] : ['bucket' => $this->bucketOf($group)];
        return $this->send([['kv.flush', $params]]) === [true];
    }

    public function isAvailable(): bool
    {
        return $this->circuit === Circuit::Closed;
    }

    public function isInOtherStore(): bool
    {
        return $this->circuit === Circuit::OtherStore;
    }

    /** Returns why the circuit is open, or null while it is closed. */
    public function error(): ?string
    {
        return $this->isAvailable() ? null : $this->cause;
    }

    /** Lets the next call try the daemon again. */
    public function closeCircuit(): void
    {
        if ($this->source === CacheSource::Settings) {
            $this->circuit = Circuit::Closed;
        } elseif (!$this->isAvailable()) {
            $this->selectCache();
        }
    }

    /** Logs only the first message of a PHP request; later errors usually share its cause. */
    public function logOnce(string $message): void
    {
        if (!$this->hasLogged) {
            $this->hasLogged = true;
            Process::logError(str_starts_with($message, 'coatcheck') ? $message : "coatcheck: $message");
        }
    }

    /** Returns whether the circuit is closed. What a commit has outdated is deleted before any other call. */
    private function beginRoundTrip(): bool
    {
        WriteWatcher::current()?->transactions->completeCommitIfExecuted();
        if ($this->isAvailable()) {
            $this->roundTrips++;
        }
        return $this->isAvailable();
    }

    /** Opens the circuit before it shows the error page, which uses the cache. */
    private function fail(CoatcheckException $e): void
    {
        $this->circuit = Circuit::Open;
        $this->cause = $e->getMessage();
        WriteWatcher::current()?->noteMissedInvalidation();
        // With a permission error, each write would flush the other processes' cache until an operator acts.
        $mayContinue = $this->settings->isGraceful && !in_array($e->getReason(), Channel::PERMISSION_REASONS, true);
        if (!$mayContinue && !WriteWatcher::hasResponded()) {
            WriteWatcher::current()?->markIfNeeded(); // nothing may run after the error page
            ErrorPage::show($this->cause);
        }
        $this->logOnce("$this->cause. Using a non-persistent object cache for this request");
    }

    /**
     * Checks whether a refused call leaves an outdated entry behind. A refused overwrite does not,
     * because the caller deletes the entry instead. Nor does the increment of a value that is no
     * integer, which the caller repeats as a compare-and-swap.
     */
    private static function isRefusedInvalidation(string $method, CoatcheckException $e): bool
    {
        return Channel::isCallError($e) && match ($method) {
            'kv.del', 'kv.del_if_eq', 'kv.flush' => true,
            'kv.incr_by' => !in_array($e->getReason(), [Reason::NOT_INTEGER, Reason::OVERFLOW], true),
            default => false,
        };
    }
}
