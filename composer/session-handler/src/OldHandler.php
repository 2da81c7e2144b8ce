<?php

declare(strict_types=1);

namespace Coatcheck\Session;

use Coatcheck\Client\Migration\DualWriteHandler;
use Coatcheck\InvalidArgumentException;

/**
 * Inspects the handler and the settings that a site passes to migrate().
 *
 * @internal
 */
final class OldHandler
{
    /**
     * SessionHandler hides a built-in handler's touch and ID validation, and PHP code cannot always
     * close it after a fatal error.
     *
     * @throws InvalidArgumentException unless migrate() can wrap the handler
     */
    public static function validate(?\SessionHandlerInterface $handler): \SessionHandlerInterface
    {
        if ($handler === null || $handler instanceof \SessionHandler) {
            throw new InvalidArgumentException('migrate() requires a session handler that is written in PHP and does not extend '
                . 'SessionHandler. To migrate from a built-in handler, load the coatcheck extension, and set session.save_handler = '
                . 'coatcheck_migration, coatcheck.migration_handler, coatcheck.migration_stage and coatcheck.prefix in the pool');
        }
        $module = self::readModuleName('session.save_handler');
        if ($module === 'coatcheck' && self::decoratesBuiltIn($handler)) {
            throw DualWriteHandler::createSelfMigrationError();
        }
        if ($module === 'coatcheck_migration' && self::decoratesBuiltIn($handler)) {
            throw new InvalidArgumentException('session.save_handler = coatcheck_migration already migrates the SessionHandler in '
                . get_debug_type($handler) . '; call session_set_save_handler() instead of migrate()');
        }
        return $handler;
    }

    /** Reports whether session.save_path names a server rather than a directory. */
    public static function isSavePathAddress(): bool
    {
        $module = self::readModuleName('session.save_handler');
        if ($module === 'coatcheck_migration') {
            $module = self::readModuleName('coatcheck.migration_handler');
        }
        return !in_array($module, ['files', 'user', 'coatcheck'], true);
    }

    /** @param list<\SessionHandlerInterface> $decorators those that lead to $handler, which may refer back to them */
    private static function decoratesBuiltIn(\SessionHandlerInterface $handler, array $decorators = []): bool
    {
        $decorators[] = $handler;
        foreach (get_mangled_object_vars($handler) as $property) {
            $isInnerHandler = $property instanceof \SessionHandlerInterface && !in_array($property, $decorators, true);
            if ($isInnerHandler && ($property instanceof \SessionHandler || self::decoratesBuiltIn($property, $decorators))) {
                return true;
            }
        }
        return false;
    }

    private static function readModuleName(string $setting): string
    {
        return strtolower((string) ini_get($setting));
    }
}
