<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

/**
 * Runs a callback after shutdown functions, destructors and PHP's final session write, even after a
 * fatal error. The only code that PHP runs that late is the wrapper of a stream that is still open.
 * It runs none if a session handler exhausts the memory in the final write.
 *
 * PHP closes the newest streams first, so the callback can use those that predate register(). It
 * cannot autoload classes.
 *
 * @internal
 */
final class PostShutdownHook
{
    private const PROTOCOL = 'coatcheck-post-shutdown';

    /** @var resource set by PHP */
    public $context;

    private \Closure $callback;

    /** False if php.ini disables what register() needs. */
    public static function isSupported(): bool
    {
        return function_exists('stream_wrapper_register');
    }

    /** @return resource the callback also runs when this is freed */
    public static function register(\Closure $callback)
    {
        static $isRegistered = false;
        $isRegistered = $isRegistered || stream_wrapper_register(self::PROTOCOL, self::class);
        $context = stream_context_create([self::PROTOCOL => ['callback' => $callback]]);
        return fopen(self::PROTOCOL . '://', 'r', context: $context);
    }

    public function stream_open(): bool // phpcs:ignore PSR1.Methods.CamelCapsMethodName
    {
        $this->callback = stream_context_get_options($this->context)[self::PROTOCOL]['callback'];
        return true;
    }

    public function stream_close(): void // phpcs:ignore PSR1.Methods.CamelCapsMethodName
    {
        ($this->callback)();
    }
}
