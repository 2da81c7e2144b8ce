<?php

declare(strict_types=1);

namespace Coatcheck\Client;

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
        return self::suppressWarnings(static function () use ($path): ?string {
            $directory = self::resolvePath($path);
            return $directory === self::resolvePath(self::DEFAULT_DIRECTORY) ? '' : $directory;
        });
    }

    /** Reports whether the save path is the absolute path of an existing Unix socket. */
    public static function isSocket(string $savePath): bool
    {
        return str_starts_with($savePath, '/') && self::suppressWarnings(
            static fn (): bool => filetype(realpath($savePath) ?: $savePath) === 'socket',
        );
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

    /** Unlike the @ operator, hides open_basedir warnings from the application's error handler. */
    private static function suppressWarnings(\Closure $operation): mixed
    {
        set_error_handler(static fn (): bool => true);
        try {
            return $operation();
        } finally {
            restore_error_handler();
        }
    }
}
