<?php

declare(strict_types=1);

namespace Coatcheck\Session;

/**
 * Implements the coatcheck_session_*() functions for this package's handler. If the extension is
 * loaded, it defines the functions and calls these methods by name (user_sessions.c).
 *
 * @internal
 */
final class ActiveHandler
{
    /** @var \WeakReference<Handler>|null weak, so that a replaced handler can be freed */
    private static ?\WeakReference $handler = null;

    public static function set(Handler $handler): void
    {
        self::$handler = \WeakReference::create($handler);
    }

    public static function lastError(): ?string
    {
        return self::$handler?->get()?->lastError();
    }

    /** @return list<array<string, mixed>> */
    public static function listSessions(string $label): array
    {
        return self::get()->userSessions($label)->list();
    }

    public static function endSession(string $label, string $handle): bool
    {
        return self::get()->userSessions($label)->end($handle);
    }

    public static function endOtherSessions(string $label): int
    {
        return self::get()->userSessions($label)->endOthers();
    }

    public static function endAllSessions(string $label): int
    {
        return self::get()->userSessions($label)->endAll();
    }

    private static function get(): Handler
    {
        $handler = session_module_name() === 'user' ? self::$handler?->get() : null;
        return $handler ?? throw new \Error('coatcheck is not the session save handler');
    }
}
