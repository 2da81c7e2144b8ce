<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

use Swoole\Coroutine as SwooleCoroutine;
use Swoole\Coroutine\System;
use Swoole\Runtime;

/**
 * Everything that the client needs to know about Swoole, which need not be installed.
 *
 * A stream that a coroutine opens while Swoole's Unix socket hook is enabled is "hooked". It yields
 * to other coroutines instead of blocking, and cannot be used outside a coroutine.
 *
 * @internal
 */
final class Coroutine
{
    /** The ID of code that runs outside any coroutine. */
    public const NONE = -1;

    public static function id(): int
    {
        return \class_exists(SwooleCoroutine::class, false) ? SwooleCoroutine::getCid() : self::NONE;
    }

    public static function isRunning(): bool
    {
        return self::id() !== self::NONE;
    }

    public static function isCurrentOrEnded(int $id): bool
    {
        return $id === self::id() || ($id !== self::NONE && !SwooleCoroutine::exists($id));
    }

    /**
     * Without a hook, the application may rely on no other coroutine running during its I/O. A wait
     * counts as a sleep, which is what the Redis locks do between their attempts.
     *
     * @psalm-suppress UndefinedConstant Swoole defines the flags
     */
    public static function mayYield(bool $isWait): bool
    {
        return self::isRunning() && (Runtime::getHookFlags() & (SWOOLE_HOOK_UNIX | ($isWait ? SWOOLE_HOOK_SLEEP : 0))) !== 0;
    }

    /** @param resource $stream */
    public static function isHooked($stream): bool
    {
        return self::isRunning() && str_ends_with(stream_get_meta_data($stream)['stream_type'], '/coroutine');
    }

    /**
     * Reads from a hooked stream, yielding for at most the timeout. Its fread() would report EOF after
     * Coroutine::cancel(), and System::waitEvent() crashes if its timeout coincides with the event.
     *
     * @param resource $stream
     * @return string|false empty at EOF; false if nothing has arrived
     */
    public static function read($stream, int $maxBytes, int $microseconds): string|false
    {
        $microseconds = max(1_000, $microseconds); // the resolution of Swoole's timers
        stream_set_timeout($stream, intdiv($microseconds, 1_000_000), $microseconds % 1_000_000);
        return @stream_socket_recvfrom($stream, $maxBytes);
    }

    /**
     * Writes to a hooked stream without yielding. Its fwrite() would report a partial write as none.
     *
     * @param resource $stream
     * @return int|false the number of bytes written
     */
    public static function write($stream, string $bytes): int|false
    {
        if (System::waitEvent($stream, SWOOLE_EVENT_WRITE, 0) === false) {
            return 0;
        }
        $sent = @stream_socket_sendto($stream, $bytes);
        return $sent === -1 ? false : $sent;
    }
}
