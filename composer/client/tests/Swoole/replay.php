<?php

// phpcs:ignoreFile -- this file stands in for an extension, which declares many symbols.

/*
 * Swoole is not packaged, so this repeats on Fibers what Swoole 6.2.2 was observed to do. The
 * scenario "runtime" records those observations, and runs against either.
 */

declare(strict_types=1);

namespace {
    const SWOOLE_HOOK_UNIX = 8;
    const SWOOLE_HOOK_SLEEP = 512;
    const SWOOLE_HOOK_ALL = 0x7fffffff;
    const SWOOLE_LOG_ERROR = 5;
    const SWOOLE_EVENT_WRITE = 1024;
}

namespace Swoole {
    final class Runtime
    {
        public static int $flags = 0;

        /** @var array<int, float> their read timeouts in seconds, by resource ID */
        public static array $hookedStreams = [];

        public static function getHookFlags(): int
        {
            return self::$flags;
        }
    }

    final class Event
    {
        public static function wait(): void
        {
            while (Coroutine::$fibers !== []) {
                array_map(static fn (\Fiber $fiber) => $fiber->resume(), Coroutine::$fibers);
                usleep(100);
            }
        }
    }

    final class Coroutine
    {
        /** @var array<int, \Fiber> by ID */
        public static array $fibers = [];
        private static int $lastId = 0;

        public static function set(array $options): void
        {
            Runtime::$flags = $options['hook_flags'];
        }

        public static function create(callable $run): int
        {
            $id = ++self::$lastId;
            self::$fibers[$id] = new \Fiber(static function () use ($run, $id): void {
                $run();
                unset(self::$fibers[$id]);
            });
            self::$fibers[$id]->start();
            return $id;
        }

        public static function getCid(): int
        {
            return array_search(\Fiber::getCurrent(), self::$fibers, true) ?: -1;
        }

        public static function exists(int $id): bool
        {
            return isset(self::$fibers[$id]);
        }

        public static function sleep(float $seconds): void
        {
            $deadline = microtime(true) + $seconds;
            do {
                \Fiber::suspend();
            } while (microtime(true) < $deadline);
        }
    }
}

namespace Swoole\Coroutine {
    use Swoole\Coroutine;

    function run(callable $run): void
    {
        Coroutine::create($run);
        \Swoole\Event::wait();
    }

    final class System
    {
        public static function waitEvent($stream, int $events, float $seconds): int|false
        {
            if ($seconds != 0) {
                throw new \LogicException('Swoole crashes if the timeout coincides with the event');
            }
            $write = [$stream];
            return stream_select($read, $write, $except, 0) > 0 ? $events : false;
        }
    }
}

// PHP prefers these to the global functions, which Swoole's hooks change.
namespace Coatcheck\Client\Transport {
    use Swoole\Coroutine as SwooleCoroutine;
    use Swoole\Runtime;

    function hooksApply(int $hook = SWOOLE_HOOK_UNIX): bool
    {
        return (Runtime::$flags & $hook) !== 0 && SwooleCoroutine::getCid() > 0;
    }

    function usleep(int $microseconds): void
    {
        hooksApply(SWOOLE_HOOK_SLEEP) ? SwooleCoroutine::sleep($microseconds / 1e6) : \usleep($microseconds);
    }

    function stream_socket_client(string $address, &$errno = null, &$error = null, ?float $timeout = null, int $flags = STREAM_CLIENT_CONNECT)
    {
        $stream = \stream_socket_client($address, $errno, $error, $timeout, $flags);
        if ($stream !== false && hooksApply()) {
            Runtime::$hookedStreams[(int) $stream] = 60.0;
        }
        return $stream;
    }

    function stream_get_meta_data($stream): array
    {
        $type = isset(Runtime::$hookedStreams[(int) $stream]) ? ['stream_type' => 'socket/coroutine'] : [];
        return $type + \stream_get_meta_data($stream);
    }

    function fwrite($stream, string $bytes): int|false
    {
        $written = \fwrite($stream, $bytes);
        $isPartial = $written !== false && $written < strlen($bytes);
        return $isPartial && isset(Runtime::$hookedStreams[(int) $stream]) ? 0 : $written;
    }

    function stream_set_timeout($stream, int $seconds, int $microseconds): bool
    {
        if (isset(Runtime::$hookedStreams[(int) $stream])) {
            Runtime::$hookedStreams[(int) $stream] = $seconds + $microseconds / 1e6;
        }
        return \stream_set_timeout($stream, $seconds, $microseconds);
    }

    function stream_socket_recvfrom($stream, int $length, int $flags = 0): string|false
    {
        if ($flags === STREAM_PEEK || !isset(Runtime::$hookedStreams[(int) $stream])) {
            return \stream_socket_recvfrom($stream, $length, $flags);
        }
        $deadline = microtime(true) + Runtime::$hookedStreams[(int) $stream];
        do {
            \Fiber::suspend();
            $read = [$stream];
            if (\stream_select($read, $write, $except, 0) > 0) {
                return \stream_socket_recvfrom($stream, $length);
            }
        } while (microtime(true) < $deadline);
        return false;
    }

    function stream_select(?array &$read, ?array &$write, ?array &$except, int $seconds, int $microseconds = 0): int|false
    {
        if (hooksApply()) {
            \Fiber::suspend();
        }
        return \stream_select($read, $write, $except, $seconds, $microseconds);
    }
}
