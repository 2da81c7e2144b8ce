<?php

declare(strict_types=1);

namespace Coatcheck\Client;

use Coatcheck\Client\Transport\UnixSocket;

/**
 * Interprets a session.save_path in the format of the files handler. The extension (save_path.c)
 * and the CLI (migrate/savepath.go) implement the same rule.
 *
 * @internal
 */
final class SavePath
{
    /** The session.save_path that Debian and Ubuntu compile into PHP. */
    private const DEFAULT_DIRECTORY = '/var/lib/php/sessions';

    /** The errno value on Linux and BSD. */
    private const ENOTDIR = 20;

    /**
     * Returns the canonical directory that names the session namespace.
     *
     * @param string $savePath "[DEPTH;[MODE;]]DIRECTORY"; empty means sys_temp_dir, if that is set
     *
     * @return string|null empty for the default directory; null if the path is too long, or is
     *     relative and does not exist
     */
    public static function resolveDirectory(string $savePath): ?string
    {
        $path = preg_replace('/^([0-9]+;){1,2}/', '', $savePath);
        if ($path === '') {
            $path = (string) ini_get('sys_temp_dir');
        }
        if ($path === '') {
            return '';
        }
        if (strlen($path) >= PHP_MAXPATHLEN) {
            return null;
        }
        return Process::suppressWarnings(static function () use ($path): ?string {
            $directory = self::resolvePath($path);
            return $directory === self::resolvePath(self::DEFAULT_DIRECTORY) ? '' : $directory;
        });
    }

    /** Reports whether the save path is the absolute path of an existing Unix socket. */
    public static function isSocket(string $savePath): bool
    {
        if (!str_starts_with($savePath, '/')) {
            return false;
        }
        $type = Process::suppressWarnings(static fn () => filetype(realpath($savePath) ?: $savePath));
        return $type === false ? self::isHiddenSocket($savePath) : $type === 'socket';
    }

    /**
     * open_basedir hides a file's type, but does not apply to connections. An attempt to connect to a
     * name below the path tells a directory from a socket, even while no daemon listens on it.
     */
    private static function isHiddenSocket(string $path): bool
    {
        if ((string) ini_get('open_basedir') === '' || !function_exists('stream_socket_client')) {
            return false;
        }
        UnixSocket::connect("$path/-", timeoutSeconds: 1.0, errno: $errno);
        return $errno === self::ENOTDIR;
    }

    /**
     * Follows symlinks in the part of the path that exists. Removing the obsolete directory
     * therefore does not change the namespace.
     */
    private static function resolvePath(string $path): ?string
    {
        $resolved = $path === '/' ? $path : realpath($path);
        if ($resolved !== false) {
            return $resolved;
        }
        if (!str_starts_with($path, '/')) {
            return null;
        }
        $parent = self::resolvePath(dirname($path));
        return match (basename($path)) {
            '.' => $parent,
            '..' => dirname($parent),
            default => rtrim($parent, '/') . '/' . basename($path),
        };
    }
}
