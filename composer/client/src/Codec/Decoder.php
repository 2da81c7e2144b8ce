<?php

declare(strict_types=1);

namespace Coatcheck\Client\Codec;

/**
 * Decodes the subset of MessagePack that the protocol uses. Input is untrusted: length prefixes
 * cannot cause large allocations, and values that would exceed memory_limit are rejected.
 *
 * @internal
 */
final class Decoder
{
    private const MAX_DEPTH = 16;

    private string $bytes = '';
    private int $offset = 0;
    private int $end = 0;

    /** @throws MalformedMessageException if the input is too large or is not a single value */
    public function decode(string $bytes): mixed
    {
        MemoryEstimator::assertFitsInMemory($bytes);
        $this->bytes = $bytes;
        $this->offset = 0;
        $this->end = strlen($bytes);
        try {
            $value = $this->readValue(0);
            return $this->offset === $this->end
                ? $value
                : throw new MalformedMessageException('trailing bytes after the value');
        } finally {
            $this->bytes = ''; // do not retain a large response
        }
    }

    private function readValue(int $depth): mixed
    {
        $type = $this->readInteger('C', 1);
        return match (true) {
            $type <= 0x7f => $type,
            $type <= 0x8f => $this->readMap($type & 0x0f, $depth),
            $type <= 0x9f => $this->readList($type & 0x0f, $depth),
            $type <= 0xbf => $this->readBytes($type & 0x1f),
            $type >= 0xe0 => $type - 0x100,
            default => $this->readTypedValue($type, $depth),
        };
    }

    private function readTypedValue(int $type, int $depth): mixed
    {
        return match ($type) {
            0xc0 => null,
            0xc2 => false,
            0xc3 => true,
            0xc4, 0xd9 => $this->readBytes($this->readInteger('C', 1)),
            0xc5, 0xda => $this->readBytes($this->readInteger('n', 2)),
            0xc6, 0xdb => $this->readBytes($this->readInteger('N', 4)),
            0xca => unpack('G', $this->readBytes(4))[1],
            0xcb => unpack('E', $this->readBytes(8))[1],
            0xcc => $this->readInteger('C', 1),
            0xcd => $this->readInteger('n', 2),
            0xce => $this->readInteger('N', 4),
            0xcf => $this->readUint64(),
            0xd0 => $this->readInteger('c', 1),
            0xd1 => ($this->readInteger('n', 2) ^ 0x8000) - 0x8000,
            0xd2 => ($this->readInteger('N', 4) ^ 0x80000000) - 0x80000000,
            0xd3 => $this->readInteger('J', 8),
            0xdc => $this->readList($this->readInteger('n', 2), $depth),
            0xdd => $this->readList($this->readInteger('N', 4), $depth),
            0xde => $this->readMap($this->readInteger('n', 2), $depth),
            0xdf => $this->readMap($this->readInteger('N', 4), $depth),
            default => throw new MalformedMessageException(sprintf('unsupported type 0x%02x', $type)),
        };
    }

    private function readBytes(int $length): string
    {
        if ($length > $this->end - $this->offset) {
            throw new MalformedMessageException('truncated value');
        }
        $this->offset += $length;
        return substr($this->bytes, $this->offset - $length, $length);
    }

    private function readInteger(string $format, int $size): int
    {
        return unpack($format, $this->readBytes($size))[1];
    }

    private function readUint64(): int
    {
        $number = $this->readInteger('J', 8);
        if ($number < 0) {
            throw new MalformedMessageException('integer overflow');
        }
        return $number;
    }

    /**
     * Enforces the nesting limit. Element counts need no check, because nothing is preallocated.
     */
    private function increaseDepth(int $depth): int
    {
        if ($depth >= self::MAX_DEPTH) {
            throw new MalformedMessageException('maximum nesting depth exceeded');
        }
        return $depth + 1;
    }

    /** @return list<mixed> */
    private function readList(int $count, int $depth): array
    {
        $depth = $this->increaseDepth($depth);
        $list = [];
        while ($count-- > 0) {
            $list[] = $this->readValue($depth);
        }
        return $list;
    }

    /** @return array<array-key, mixed> */
    private function readMap(int $count, int $depth): array
    {
        $depth = $this->increaseDepth($depth);
        $map = [];
        while ($count-- > 0) {
            $key = $this->readValue($depth);
            if (!is_string($key)) {
                throw new MalformedMessageException('map key is not a string');
            }
            $map[$key] = $this->readValue($depth);
        }
        return $map;
    }
}
