<?php

declare(strict_types=1);

namespace Coatcheck\Client\Codec;

/**
 * Estimates the memory needed to decode a message. One input byte can expand to about 400 bytes,
 * and exceeding memory_limit is a fatal error, so the check must precede decoding.
 *
 * @internal
 */
final class MemoryEstimator
{
    /** The worst-case expansion of one input byte: an empty list inside a list. */
    private const MAX_EXPANSION = self::VALUE_BYTES + self::CONTAINER_BYTES;

    /** The budget without a memory_limit. It suffices for the default limits.max_frame. */
    private const MAX_BUDGET_BYTES = 1 << 30;

    /** Half of the free memory, up to this much, is reserved for the application to process the response. */
    private const MAX_RESERVED_BYTES = 4 << 20;

    /**
     * Arrays grow by doubling and copying, so peak usage is three times the slot size: 16 bytes per
     * list element and 36 per map entry.
     */
    private const VALUE_BYTES = 48;
    private const PAIR_BYTES = 108;
    private const CONTAINER_BYTES = 384;
    private const STRING_BYTES = 32;

    /** The number of bytes after a type byte: a length, a count or the value. */
    private const NUMBER_BYTES = [
        0xc4 => 1, 0xc5 => 2, 0xc6 => 4, 0xca => 4, 0xcb => 8, 0xcc => 1, 0xcd => 2, 0xce => 4, 0xcf => 8, 0xd0 => 1,
        0xd1 => 2, 0xd2 => 4, 0xd3 => 8, 0xd9 => 1, 0xda => 2, 0xdb => 4, 0xdc => 2, 0xdd => 4, 0xde => 2, 0xdf => 4,
    ];

    private const KINDS = [
        0x80 => 'map', 0x90 => 'list', 0xc4 => 'string', 0xc5 => 'string', 0xc6 => 'string', 0xd9 => 'string',
        0xda => 'string', 0xdb => 'string', 0xdc => 'list', 0xdd => 'list', 0xde => 'map', 0xdf => 'map',
    ];

    /**
     * Checks that the decoded value fits in memory. Malformed input is left to the decoder.
     *
     * @throws OversizedMessageException if it does not fit
     */
    public static function assertFitsInMemory(string $bytes): void
    {
        $budget = self::availableBytes();
        if (strlen($bytes) * self::MAX_EXPANSION > $budget && self::exceedsBudget($bytes, $budget)) {
            throw new OversizedMessageException(sprintf(
                'it needs more than the %d MB left under memory_limit',
                max(0, $budget) >> 20,
            ));
        }
    }

    /** Inlined into a single loop for speed, because a list may have a million elements. */
    private static function exceedsBudget(string $bytes, int $budget): bool
    {
        $estimate = 0;
        $end = strlen($bytes);
        for ($offset = 0, $remaining = 1; $remaining > 0 && $offset < $end && $estimate <= $budget; $remaining--) {
            $type = \ord($bytes[$offset++]);
            if ($type <= 0x7f || $type >= 0xe0) {
                continue;
            }
            if ($type >= 0xa0 && $type <= 0xbf) {
                $offset += $type & 0x1f;
                $estimate += self::STRING_BYTES + ($type & 0x1f);
                continue;
            }
            if ($type <= 0x9f) {
                $number = $type & 0x0f;
            } else {
                $size = self::NUMBER_BYTES[$type] ?? 0;
                if ($offset + $size > $end) {
                    return false; // the decoder rejects truncated input
                }
                $number = match ($size) {
                    1 => \ord($bytes[$offset]),
                    2 => \unpack('n', $bytes, $offset)[1],
                    4 => \unpack('N', $bytes, $offset)[1],
                    default => 0,
                };
                $offset += $size;
            }
            switch (self::KINDS[$type >= 0xc0 ? $type : $type & 0xf0] ?? '') {
                case 'string':
                    $offset += $number;
                    $estimate += self::STRING_BYTES + $number;
                    break;
                case 'list':
                    $remaining += $number;
                    $estimate += self::CONTAINER_BYTES + $number * self::VALUE_BYTES;
                    break;
                case 'map':
                    $remaining += 2 * $number;
                    $estimate += self::CONTAINER_BYTES + $number * self::PAIR_BYTES;
                    break;
            }
        }
        return $estimate > $budget;
    }

    private static function availableBytes(): int
    {
        $limit = self::memoryLimit();
        if ($limit <= 0) {
            return self::MAX_BUDGET_BYTES;
        }
        $freeBytes = $limit - memory_get_usage();
        $reservedBytes = min(self::MAX_RESERVED_BYTES, intdiv($freeBytes, 2));
        return min(self::MAX_BUDGET_BYTES, $freeBytes - $reservedBytes);
    }

    /** In bytes; 0 or less means no limit. */
    private static function memoryLimit(): int
    {
        $setting = trim((string) ini_get('memory_limit'));
        return (int) $setting << match (strtolower(substr($setting, -1))) {
            'g' => 30,
            'm' => 20,
            'k' => 10,
            default => 0,
        };
    }
}
