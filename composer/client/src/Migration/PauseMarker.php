<?php

declare(strict_types=1);

namespace Coatcheck\Client\Migration;

use Coatcheck\Client\Process;

/**
 * Tells later requests when a trial gave up on a daemon, because php-fpm retains no variable between
 * requests. The time is that of an empty directory in the temporary directory. It is not a file, because
 * touch() would follow another user's symbolic link.
 *
 * Failures are ignored: without a usable marker, each request decides for itself.
 *
 * @internal
 */
final class PauseMarker
{
    /** Hosts can list these in disable_functions. */
    private const REQUIRED_FUNCTIONS = ['sys_get_temp_dir', 'filemtime', 'mkdir', 'rmdir'];

    private function __construct(private readonly string $path)
    {
    }

    /** Returns null if the host does not allow markers. */
    public static function forSocket(string $socket): ?self
    {
        foreach (self::REQUIRED_FUNCTIONS as $function) {
            if (!function_exists($function)) {
                return null;
            }
        }
        // Only its owner can renew a marker. If the user is unknown, each installation and SAPI gets one.
        $owner = function_exists('posix_geteuid') ? posix_geteuid() : md5(__DIR__ . PHP_SAPI);
        return new self(sys_get_temp_dir() . "/coatcheck-trial-$owner-" . md5($socket));
    }

    /** Returns null if there is no marker, or if it is from the future because the clock was set back. */
    public function readAgeSeconds(): ?int
    {
        clearstatcache();
        $renewedAt = Process::suppressWarnings(fn () => filemtime($this->path));
        $now = (int) microtime(true); // time() can lag behind the file system's clock
        return $renewedAt === false || $renewedAt > $now ? null : $now - $renewedAt;
    }

    public function renew(): void
    {
        Process::suppressWarnings(function (): void {
            rmdir($this->path);
            mkdir($this->path, 0o700);
        });
    }
}
