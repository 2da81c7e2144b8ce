<?php

declare(strict_types=1);

namespace Coatcheck\Client\Tests\Support;

/**
 * Measures latency with a fixed sample, whose median tolerates stalls on a busy machine.
 */
final class Latency
{
    private const SAMPLE_SIZE = 5;

    /** Returns the median duration of the operation in seconds. */
    public static function measureMedian(callable $operation): float
    {
        $durations = [];
        for ($i = 0; $i < self::SAMPLE_SIZE; $i++) {
            $startedAt = hrtime(true);
            $operation();
            $durations[] = (hrtime(true) - $startedAt) / 1e9;
        }
        sort($durations);
        return $durations[intdiv(self::SAMPLE_SIZE, 2)];
    }
}
