<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Migration\Stage;
use Coatcheck\InvalidArgumentException;

/**
 * Validated session handler options. Values may be strings, and null selects the default. The
 * defaults of locking, lock_lease, lock_wait and lock_failure come from php.ini.
 *
 * - prefix: the session namespace
 * - ttl: the idle lifetime in seconds, or a closure that returns it; defaults to
 *   session.gc_maxlifetime
 * - locking: the locking mode, one of the constants below
 * - lock_lease: seconds until a lock expires once the daemon stops renewing it; defaults to the
 *   daemon's lock.lease
 * - lock_wait: the lock timeout in seconds
 * - lock_failure: the policy after a lock timeout: `unlocked` (continue, and write only if there is
 *   no conflict), `readonly` (continue, and discard changes) or `fail`
 * - merge_keys: the key paths that are independent of the rest of the session, as a list or
 *   separated by commas
 * - label_key: the key path of the value that labels the session, typically the user ID
 */
final class SessionOptions
{
    public const DEFAULTS = [
        'prefix' => '', 'ttl' => null, 'locking' => true, 'lock_lease' => null, 'lock_wait' => 30.0,
        'lock_failure' => 'unlocked', 'merge_keys' => [], 'label_key' => '',
    ];

    public const LOCK = 'on';
    public const LOCK_WRITERS = 'writers'; // all but session_start(['read_and_close' => true])
    public const MERGE = 'merge'; // no locking; concurrent writes conflict except for merge_keys
    public const UNLOCKED = 'off'; // no locking; the last write wins

    /** The coatcheck.* directives that apply to every handler, by option. */
    private const DIRECTIVES = [
        'locking' => 'session_locking', 'lock_lease' => 'lock_lease', 'lock_wait' => 'lock_wait',
        'lock_failure' => 'lock_failure',
    ];

    private const MAX_SECONDS = 86_400;
    private const MAX_TTL_SECONDS = 100 * 365 * 86_400;
    private const MAX_NAME_BYTES = 255;
    private const MAX_MERGE_KEYS_BYTES = 1024;

    /** Replaces a session.gc_maxlifetime of 0, which would expire sessions immediately. */
    private const DEFAULT_TTL_SECONDS = 1440;

    public readonly string $prefix;
    public readonly string $locking;
    public readonly ?float $leaseSeconds;
    public readonly float $waitSeconds;
    public readonly string $lockFailure;
    public readonly string $mergeKeys;
    public readonly string $labelKey;
    private readonly float|\Closure|null $ttl;

    /**
     * @param array<string, mixed> $options
     * @param string $directory from SavePath::resolveDirectory(); qualifies the prefix
     * @param Stage|null $stage null unless the handler is part of a migration
     *
     * @throws InvalidArgumentException if a name or value is invalid
     */
    public function __construct(array $options = [], string $directory = '', public readonly ?Stage $stage = null)
    {
        foreach (array_diff_key($options, self::DEFAULTS) as $name => $unknown) {
            throw self::createUnknownOptionError($name, array_keys(self::DEFAULTS));
        }
        foreach (self::DIRECTIVES as $name => $directive) {
            $options[$name] ??= IniSettings::get($directive);
        }
        foreach (self::DEFAULTS as $name => $default) {
            $options[$name] ??= $default;
        }
        $prefix = self::parsePrefix($options['prefix'], $stage);
        // A canonical path never contains "//", so the combination is unambiguous.
        $this->prefix = $directory === '' || $prefix === '' ? $directory . $prefix : "$directory//$prefix";
        $this->ttl = $options['ttl'] === null || $options['ttl'] instanceof \Closure
            ? $options['ttl']
            : self::parseSeconds('ttl', $options['ttl'], 1, self::MAX_TTL_SECONDS);
        $this->locking = self::parseLockingMode($options['locking']);
        $this->mergeKeys = self::joinMergeKeys($options['merge_keys']);
        $this->labelKey = self::parseName('label_key', $options['label_key']);
        $this->leaseSeconds = in_array($options['lock_lease'], [null, ''], true)
            ? null
            : self::parseSeconds('lock_lease', $options['lock_lease'], 0.001);
        $this->waitSeconds = self::parseSeconds('lock_wait', $options['lock_wait'], 0);
        $lockFailure = is_string($options['lock_failure']) ? strtolower($options['lock_failure']) : '';
        if (!in_array($lockFailure, ['unlocked', 'readonly', 'fail'], true)) {
            throw self::createInvalidValueError('lock_failure', $options['lock_failure'], 'unlocked, fail or readonly');
        }
        $this->lockFailure = $stage !== null && $stage === Stage::Trial ? 'unlocked' : $lockFailure;
    }

    public function ttlSeconds(): float
    {
        $ttl = $this->ttl instanceof \Closure ? ($this->ttl)() : $this->ttl ?? (int) ini_get('session.gc_maxlifetime');
        return $ttl > 0 ? min((float) $ttl, self::MAX_TTL_SECONDS) : self::DEFAULT_TTL_SECONDS;
    }

    /**
     * Parses a locking mode strictly, so that a typo cannot disable locking.
     *
     * @param mixed $value one of the constants, or a boolean
     *
     * @throws InvalidArgumentException if the mode is unknown
     */
    public static function parseLockingMode(mixed $value, string $name = 'locking'): string
    {
        $mode = is_scalar($value) ? strtolower((string) $value) : '';
        if (in_array($mode, [self::LOCK_WRITERS, self::MERGE], true)) {
            return $mode;
        }
        $isGiven = $mode !== '' || $value === false;
        return match ($isGiven ? filter_var($value, FILTER_VALIDATE_BOOL, FILTER_NULL_ON_FAILURE) : null) {
            true => self::LOCK,
            false => self::UNLOCKED,
            null => throw self::createInvalidValueError($name, $value, 'On, writers, merge or Off'),
        };
    }

    /**
     * Joins key paths, each given as a string or a list of strings, into a comma-separated list.
     *
     * @throws InvalidArgumentException if a path is not a string, or the list is too long
     *
     * @no-named-arguments
     */
    public static function joinMergeKeys(mixed ...$lists): string
    {
        $paths = [];
        foreach ($lists as $list) {
            $paths = [...$paths, ...(array) $list];
        }
        $strings = array_filter($paths, is_string(...));
        $joined = implode(',', $strings);
        if ($strings !== $paths || strlen($joined) > self::MAX_MERGE_KEYS_BYTES) {
            $expected = 'comma-separated key paths, at most ' . self::MAX_MERGE_KEYS_BYTES . ' bytes';
            throw self::createInvalidValueError('merge_keys', $joined, $expected);
        }
        return $joined;
    }

    /**
     * @throws InvalidArgumentException unless the value is a positive integer of at most a day
     *
     * @internal
     */
    public static function parseMilliseconds(string $name, mixed $value): int
    {
        $maxMs = self::MAX_SECONDS * 1000;
        return filter_var($value, FILTER_VALIDATE_INT, ['options' => ['min_range' => 1, 'max_range' => $maxMs]])
            ?: throw self::createInvalidValueError($name, $value, "an integer from 1 to $maxMs");
    }

    /** A trial must not fail for an overlong coatcheck.prefix, so it uses that as a namespace of its own. */
    private static function parsePrefix(mixed $value, ?Stage $stage): string
    {
        if ($value !== IniSettings::get('prefix')) {
            return self::parseName('prefix', $value);
        }
        return $stage === Stage::Trial ? $value : self::parseName('coatcheck.prefix', $value);
    }

    private static function parseName(string $name, mixed $value): string
    {
        return is_scalar($value) && strlen((string) $value) <= self::MAX_NAME_BYTES
            ? (string) $value
            : throw self::createInvalidValueError($name, $value, 'at most ' . self::MAX_NAME_BYTES . ' bytes');
    }

    private static function parseSeconds(string $name, mixed $value, float $min, float $max = self::MAX_SECONDS): float
    {
        return is_numeric($value) && $value >= $min && $value <= $max
            ? (float) $value
            : throw self::createInvalidValueError($name, $value, "$min to $max seconds");
    }

    /** @internal */
    public static function createInvalidValueError(string $name, mixed $value, string $allowed): InvalidArgumentException
    {
        $shown = is_scalar($value) ? substr((string) $value, 0, 60) : get_debug_type($value);
        return new InvalidArgumentException("option $name has an invalid value \"$shown\"; expected $allowed");
    }

    /**
     * @internal
     *
     * @param list<string> $known
     */
    public static function createUnknownOptionError(int|string $name, array $known): InvalidArgumentException
    {
        return new InvalidArgumentException("unknown option $name; valid options are " . implode(', ', $known));
    }
}
