<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

/**
 * Runs a callback after shutdown functions, destructors and PHP's final session write, even if one
 * of them causes a fatal error. The only code that PHP runs that late is the wrapper of a stream
 * that is still open.
 *
 * PHP closes the newest streams first, so the callback can use those that predate register(). It
 * cannot autoload classes.
 *
 * @internal
 */
final class PostShutdownHook
{
    private const PROTOCOL = 'coatcheck-post-shutdown';

    /** @var resource|null set by PHP */
    public $context;

    /** @var resource keeps the stream open */
    private static $stream;
    private static \Closure $callback;

    /** Must be called at most once per PHP request. */
    public static function register(\Closure $callback): void
    {
        self::$callback = $callback;
        stream_wrapper_register(self::PROTOCOL, self::class);
        self::$stream = fopen(self::PROTOCOL . '://', 'r');
    }

    public function stream_open(): bool // phpcs:ignore PSR1.Methods.CamelCapsMethodName
    {
        return true;
    }

    public function stream_close(): void // phpcs:ignore PSR1.Methods.CamelCapsMethodName
    {
        (self::$callback)();
    }
}
