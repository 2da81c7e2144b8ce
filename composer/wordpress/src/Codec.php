<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Serializer;

/**
 * Serializes cached values and compresses large ones.
 */
final class Codec
{
    /** Smaller values fit in the near cache as they are, so that reads need not decompress them. */
    private const COMPRESSION_THRESHOLD_BYTES = 1000 * 1000;

    /** No serialized value starts with this byte. */
    private const COMPRESSED_PREFIX = "\2";

    private readonly Serializer $serializer;

    public function __construct()
    {
        $this->serializer = new Serializer();
    }

    /** @return string|null null if the value is not serializable, such as a closure */
    public function encode(mixed $value): ?string
    {
        try {
            $encoded = $this->serializer->serialize($value);
            return strlen($encoded) >= self::COMPRESSION_THRESHOLD_BYTES && function_exists('gzcompress')
                ? self::COMPRESSED_PREFIX . gzcompress($encoded, 1)
                : $encoded;
        } catch (\Throwable) {
            return null;
        }
    }

    /** @return array{mixed}|null the value wrapped in an array; null if it cannot be decoded */
    public function decode(string $stored): ?array
    {
        try {
            if (str_starts_with($stored, self::COMPRESSED_PREFIX)) {
                $stored = (string) @gzuncompress(substr($stored, 1));
            }
            return [$this->serializer->unserialize($stored)];
        } catch (\Throwable) {
            return null;
        }
    }
}
