<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * Formats held locks for the console commands of the framework packages.
 *
 * @internal
 */
final class LockTable
{
    public const HEADERS = ['Kind', 'Bucket', 'Name', 'Waiters', 'Holder', 'Held', 'Left'];

    /**
     * @param list<array<string, mixed>> $locks the result of Client::heldLocks()
     * @return list<list<string|int>>
     */
    public static function rows(array $locks): array
    {
        return array_map(self::formatRow(...), $locks);
    }

    /**
     * @param array<string, mixed> $lock
     * @return list<string|int>
     */
    private static function formatRow(array $lock): array
    {
        $holders = $lock['holders'] ?? [];
        return [
            $lock['kind'] ?? '',
            $lock['bucket'] ?? '',
            $lock['name'] ?? '',
            $lock['waiters'] ?? 0,
            implode("\n", array_map(static fn (array $h) => trim("pid {$h['pid']} " . ($h['route'] ?? '')), $holders)),
            implode("\n", array_map(static fn (array $h) => self::formatDuration($h['held_ms'] ?? null), $holders)),
            implode("\n", array_map(static fn (array $h) => self::formatDuration($h['lease_left_ms'] ?? null), $holders)),
        ];
    }

    private static function formatDuration(?int $ms): string
    {
        return $ms === null ? 'no expiry' : sprintf('%.1f s', $ms / 1000);
    }
}
