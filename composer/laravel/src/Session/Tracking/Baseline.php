<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Tracking;

use Coatcheck\Laravel\Session\Conflict\Difference;
use Coatcheck\Laravel\Session\Conflict\Payload;

/**
 * A session as its store has last read or saved it.
 *
 * @internal
 */
final class Baseline
{
    /**
     * @param string $data what the handler has, which is the plaintext unless it is encrypted
     * @param array<mixed> $attributes including the footprint. The application may have changed their objects since
     */
    public function __construct(
        #[\SensitiveParameter] public readonly string $id = '',
        public readonly string $plaintext = '',
        public readonly string $data = '',
        public readonly array $attributes = [],
    ) {
    }

    /**
     * Reports a change of the application's data that shows without encoding anything.
     *
     * @param array<mixed> $attributes
     */
    public function differsEvidently(array $attributes): bool
    {
        return self::hasOtherScalar(array_diff_key($this->attributes, Payload::NAVIGATION_KEYS), array_diff_key($attributes, Payload::NAVIGATION_KEYS));
    }

    /**
     * Compares plaintexts if it must, because only they show an object that was changed in place.
     *
     * @param array<mixed> $attributes those of $plaintext
     * @param \Closure(array<mixed>): string $encode
     */
    public function compare(string $plaintext, array $attributes, Usage $usage, \Closure $encode): Difference
    {
        if ($plaintext === $this->plaintext) {
            return Difference::None;
        }
        $navigation = array_intersect_key($this->attributes, Payload::NAVIGATION_KEYS);
        if ($navigation === array_intersect_key($attributes, Payload::NAVIGATION_KEYS) || $this->differsEvidently($attributes)) {
            return Difference::Data;
        }
        $rest = array_diff_key($attributes, Payload::NAVIGATION_KEYS);
        if (!$usage->mayHaveMutated($rest) && $rest === array_diff_key($this->attributes, $navigation)) {
            return Difference::Navigation;
        }
        // The stored order of the keys is part of the plaintext.
        $reverted = array_replace(array_intersect_key($this->attributes, $rest + $navigation), $rest);
        return $encode($reverted) === $this->plaintext ? Difference::Navigation : Difference::Data;
    }

    /**
     * @param array<mixed> $a
     * @param array<mixed> $b
     */
    private static function hasOtherScalar(array $a, array $b): bool
    {
        if (\count($a) !== \count($b)) {
            return true;
        }
        $nested = [];
        foreach ($a as $key => $value) {
            if (!\array_key_exists($key, $b)) {
                return true;
            }
            if (\is_array($value) && \is_array($b[$key])) {
                $nested[] = $key; // they can be large, so they come last
            } elseif (self::isExact($value) && self::isExact($b[$key]) && $value !== $b[$key]) {
                return true;
            }
        }
        foreach ($nested as $key) {
            if ($a[$key] !== $b[$key] && self::hasOtherScalar($a[$key], $b[$key])) {
                return true;
            }
        }
        return false;
    }

    /** Different objects can have the same encoding, and so can NAN, or 1.0 and 1 in JSON. */
    private static function isExact(mixed $value): bool
    {
        return !\is_object($value) && !\is_float($value);
    }
}
