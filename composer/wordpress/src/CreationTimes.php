<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

use Coatcheck\Client\Process;

/**
 * Remembers for a second when each database server created the options table, because that query
 * costs MySQL twice as much as the rest of a warm page.
 *
 * The times are in a file, since a write to a cluster would leave the host. Whoever could write it
 * could hide a restore, so its directory is private. Without such a directory, nothing is remembered.
 */
final class CreationTimes
{
    private const MAX_AGE_SECONDS = 1.0;

    /** @param array<array-key, array{string, float}> $entries by server, the creation time and when it was queried */
    private function __construct(private readonly ?string $file, private array $entries)
    {
    }

    /** A command remembers nothing, because scripts run it directly after a restore. */
    public static function load(string $site): self
    {
        $directory = Process::isCli() ? null : Process::suppressWarnings(self::openDirectory(...));
        if ($directory === null) {
            return new self(null, []);
        }
        $file = "$directory/$site";
        // A read that overlaps a write finds no valid JSON.
        $entries = json_decode((string) Process::suppressWarnings(static fn () => file_get_contents($file)), true);
        $now = microtime(true);
        $isRecent = static fn (array $entry): bool => $entry[1] <= $now && $now < $entry[1] + self::MAX_AGE_SECONDS;
        return new self($file, array_filter(is_array($entries) ? $entries : [], $isRecent));
    }

    public function isEmpty(): bool
    {
        return $this->entries === [];
    }

    public function find(string $server): ?string
    {
        return $this->entries[$server][0] ?? null;
    }

    /** @param float $queriedAt a Unix time before the query */
    public function save(string $server, string $created, float $queriedAt): void
    {
        $this->entries[$server] = [$created, $queriedAt];
        $file = $this->file;
        if ($file !== null) {
            Process::suppressWarnings(fn () => file_put_contents($file, (string) json_encode($this->entries)));
        }
    }

    private static function openDirectory(): ?string
    {
        $user = function_exists('posix_geteuid') ? posix_geteuid() : self::findOwnerOfNewFile();
        $directory = sys_get_temp_dir() . "/coatcheck-wordpress-$user";
        $status = lstat($directory) ?: (mkdir($directory, 0700) ? lstat($directory) : false);
        $isPrivate = $status !== false && $status['uid'] === $user && ($status['mode'] & 0170077) === 0040000;
        return $isPrivate ? $directory : null;
    }

    private static function findOwnerOfNewFile(): ?int
    {
        $file = function_exists('tmpfile') ? tmpfile() : false;
        return $file === false ? null : fstat($file)['uid'];
    }
}
