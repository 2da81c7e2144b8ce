<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Explains why a request did not get a session's lock, in the same words as the extension.
 *
 * @internal
 */
final class LockHolder
{
    /** @param array<string, mixed>|null $holder see SessionOpenResult */
    public static function describe(?array $holder): string
    {
        return $holder === null ? 'other requests are ahead in the lock queue' : sprintf(
            'pid %d (%s, %s) has held the lock for %.1f s',
            $holder['pid'] ?? 0,
            ($holder['sapi'] ?? '') ?: 'unknown SAPI',
            ($holder['route'] ?? '') ?: 'unknown script',
            ($holder['held_ms'] ?? 0) / 1000,
        );
    }
}
