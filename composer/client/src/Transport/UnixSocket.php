<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Coatcheck\Client\Process;

/**
 * The operations that are expected to fail while the daemon restarts, without PHP's warnings.
 *
 * @internal
 */
final class UnixSocket
{
    /**
     * Never yields, because the kernel accepts or rejects a connection to a Unix socket immediately.
     *
     * @return resource|false
     */
    public static function connect(string $path, float $timeoutSeconds, ?int &$errno = null, ?string &$errorMessage = null)
    {
        return Process::suppressWarnings(static function () use ($path, $timeoutSeconds, &$errno, &$errorMessage) {
            return stream_socket_client("unix://$path", $errno, $errorMessage, $timeoutSeconds);
        });
    }

    /**
     * @param resource $stream
     * @return int|false the number of bytes written
     */
    public static function write($stream, #[\SensitiveParameter] string $bytes): int|false
    {
        return Process::suppressWarnings(static fn () => fwrite($stream, $bytes));
    }

    /** @return int|false false if the socket is missing, or if open_basedir hides it */
    public static function readModificationTime(string $path): int|false
    {
        clearstatcache(true, $path);
        return Process::suppressWarnings(static fn () => filemtime($path));
    }
}
