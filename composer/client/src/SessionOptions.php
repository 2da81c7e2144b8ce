<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Exception\InvalidArgumentException;

/**
 * The checked options of a session handler. Values can be strings, as in the environment. null
 * means the default.
 *
 * - prefix: a separate keyspace
 * - ttl: seconds that an unused session lives, or a function that returns them; by default
 *   session.gc_maxlifetime
 * - locking: which requests lock their session, one of the constants below
 * - lock_lease: seconds that a lock lasts once the daemon cannot renew it
 * - lock_wait: seconds to wait for a session that another request holds
 * - lock_failure: what happens after that: `unlocked` (go on; write only if nobody else has),
 *   `readonly` (go on; the changes are dropped) or `fail`
 * - merge_keys: the key paths that are independent of the rest of the session, as a list or
 *   separated by commas
 */
final class SessionOptions
{
    public const DEFAULTS = [
        'prefix' => '', 'ttl' => null, 'locking' => true, 'lock_lease' => 30.0, 'lock_wait' => 30.0,
        'lock_failure' => 'unlocked', 'merge_keys' => [],
    ];

    public const LOCK = 'on';
    public const LOCK_WRITERS = 'writers'; // all but session_start(['read_and_close' => true])
    public const MERGE = 'merge'; // no request waits, and writes conflict except for merge_keys
    public const UNLOCKED = 'off'; // no request waits, and the last to write wins

    private const MAX_SECONDS = 86_400;
    private const MAX_TTL_SECONDS = 100 * 365 * 86_400;
    private const MAX_PREFIX_BYTES = 255;
    private const MAX_MERGE_KEYS_BYTES = 1024;

    /** Used when session.gc_maxlifetime is 0. The session would expire before it is read. */
    private const DEFAULT_TTL_SECONDS = 1440;

    public readonly string $prefix;
    public readonly string $locking;
    public readonly float $leaseSeconds;
    public readonly float $waitSeconds;
    public readonly string $lockFailure;
    public readonly string $mergeKeys;
    private readonly float|\Closure|null $ttl;

    /**
     * @param array<string, mixed> $options
     * @param string $directory from SavePath::resolveDirectory(); qualifies the prefix
     *
     * @throws InvalidArgumentException when a name or value is invalid
     */
    public function __construct(array $options = [], string $directory = '')
    {
        foreach (array_diff_key($options, self::DEFAULTS) as $name => $unknown) {
            throw self::unknown($name, array_keys(self::DEFAULTS));
        }
        $options = array_filter($options, static fn ($value) => $value !== null) + self::DEFAULTS;
        $prefix = is_scalar($options['prefix']) && strlen((string) $options['prefix']) <= self::MAX_PREFIX_BYTES
            ? (string) $options['prefix']
            : throw self::bad('prefix', $options['prefix'], 'at most ' . self::MAX_PREFIX_BYTES . ' bytes');
        // A canonical path never contains "//", so the combination is unambiguous.
        $this->prefix = implode('//', array_filter([$directory, $prefix], 'strlen'));
        $this->ttl = $options['ttl'] === null || $options['ttl'] instanceof \Closure
            ? $options['ttl']
            : self::seconds('ttl', $options['ttl'], 1, self::MAX_TTL_SECONDS);
        $this->locking = self::locking($options['locking']);
        $this->mergeKeys = self::mergeKeys($options['merge_keys']);
        $this->leaseSeconds = self::seconds('lock_lease', $options['lock_lease'], 0.001);
        $this->waitSeconds = self::seconds('lock_wait', $options['lock_wait'], 0);
        $this->lockFailure = is_string($options['lock_failure']) ? strtolower($options['lock_failure']) : '';
        if (!in_array($this->lockFailure, ['unlocked', 'readonly', 'fail'], true)) {
            throw self::bad('lock_failure', $options['lock_failure'], 'unlocked, readonly or fail');
        }
    }

    public function ttlSeconds(): float
    {
        $ttl = $this->ttl instanceof \Closure ? ($this->ttl)() : $this->ttl ?? (int) ini_get('session.gc_maxlifetime');
        return $ttl > 0 ? min((float) $ttl, self::MAX_TTL_SECONDS) : self::DEFAULT_TTL_SECONDS;
    }

    /**
     * Returns one of the constants. A misspelt value is an error. It must not turn the locks off.
     *
     * @param mixed $value one of the constants, or a boolean
     */
    public static function locking(mixed $value, string $name = 'locking'): string
    {
        $word = is_scalar($value) ? strtolower((string) $value) : '';
        if (in_array($word, [self::LOCK_WRITERS, self::MERGE], true)) {
            return $word;
        }
        $isGiven = $word !== '' || $value === false;
        return match ($isGiven ? filter_var($value, FILTER_VALIDATE_BOOL, FILTER_NULL_ON_FAILURE) : null) {
            true => self::LOCK,
            false => self::UNLOCKED,
            null => throw self::bad($name, $value, 'On, writers, merge or Off'),
        };
    }

    /**
     * Joins key paths, each given as a string or a list of strings, into a comma-separated list.
     *
     * @throws InvalidArgumentException if a path is not a string, or the list is too long
     */
    public static function mergeKeys(mixed ...$lists): string
    {
        $paths = array_merge(...array_map(static fn (mixed $list) => (array) $list, $lists));
        $joined = implode(',', array_filter($paths, is_string(...)));
        if (array_filter($paths, is_string(...)) !== $paths || strlen($joined) > self::MAX_MERGE_KEYS_BYTES) {
            throw self::bad('merge_keys', $joined, 'key paths, at most ' . self::MAX_MERGE_KEYS_BYTES . ' bytes');
        }
        return $joined;
    }

    private static function seconds(string $name, mixed $value, float $least, float $most = self::MAX_SECONDS): float
    {
        return is_numeric($value) && $value >= $least && $value <= $most
            ? (float) $value
            : throw self::bad($name, $value, "seconds, $least to $most");
    }

    /** @internal */
    public static function bad(string $name, mixed $value, string $allowed): InvalidArgumentException
    {
        $shown = is_scalar($value) ? substr((string) $value, 0, 60) : get_debug_type($value);
        return new InvalidArgumentException("the option $name has the bad value \"$shown\"; it can be: $allowed");
    }

    /**
     * @internal
     *
     * @param list<string> $known
     */
    public static function unknown(int|string $name, array $known): InvalidArgumentException
    {
        return new InvalidArgumentException("unknown option $name; there are " . implode(', ', $known));
    }
}
