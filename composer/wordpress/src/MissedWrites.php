<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Records in marker files that a write did not reach the daemon.
 *
 * Cached entries survive an outage and may be stale afterwards, so a process that finds an
 * unhandled marker flushes the keyspace before using it.
 *
 * A marker is a random token. Its file is never deleted, because that would race with the next
 * write to it. Instead, Generations tracks which markers have been handled.
 */
final class MissedWrites
{
    public const ALL_BUCKETS = '';

    private bool $hasLogged = false;

    /**
     * @param list<string> $directories candidate marker directories, in order of preference
     * @param string $secret makes the file names unpredictable
     */
    public function __construct(private readonly array $directories, private readonly string $secret)
    {
    }

    /**
     * Writes a new marker, or logs an error if no directory is writable.
     *
     * @param string $bucket a bucket name, or ALL_BUCKETS
     * @return bool whether the marker was written
     */
    public function record(string $bucket): bool
    {
        foreach ($this->files($bucket) as $file) {
            if (!is_link($file) && @file_put_contents($file, bin2hex(random_bytes(8))) !== false) {
                return true;
            }
        }
        if (!$this->hasLogged) {
            $this->hasLogged = true;
            $directories = implode(' or ', $this->directories);
            error_log("coatcheck: cannot record missed writes in $directories. Flush the cache once the daemon "
                . 'is available, and set COATCHECK_STATE_DIR to a writable directory');
        }
        return false;
    }

    /** Returns the first writable directory, if any. */
    public function directory(): ?string
    {
        foreach ($this->directories as $directory) {
            if (is_dir($directory) && is_writable($directory)) {
                return $directory;
            }
        }
        return null;
    }

    /**
     * Returns the bucket's current markers combined into one, or an empty string if it has none.
     */
    public function readMarker(string $bucket): string
    {
        $markers = [];
        foreach ([...$this->files($bucket), ...$this->files(self::ALL_BUCKETS)] as $file) {
            if (is_file($file)) {
                $markers[] = substr((string) @file_get_contents($file), 0, 16);
            }
        }
        return implode('-', $markers);
    }

    /** @return list<string> */
    private function files(string $bucket): array
    {
        $name = '/.coatcheck-' . substr(hash_hmac('sha256', $bucket, $this->secret), 0, 20);
        return array_map(static fn (string $directory) => $directory . $name, $this->directories);
    }
}
