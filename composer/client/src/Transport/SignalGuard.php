<?php

declare(strict_types=1);

namespace Coatcheck\Client\Transport;

/**
 * Defers asynchronous signal handlers to points where the connection's state is consistent. A
 * handler that threw right after fread() would otherwise lose the bytes that were read.
 *
 * @internal
 */
final class SignalGuard
{
    private bool $isDeferring = false;

    public function defer(): void
    {
        $isAsynchronous = function_exists('pcntl_async_signals')
            && function_exists('pcntl_signal_dispatch')
            && pcntl_async_signals();
        if (!$isAsynchronous) {
            $this->isDeferring = false;
            return;
        }
        try {
            pcntl_async_signals(false);
            $this->isDeferring = true;
        } catch (\Throwable $interruption) {
            // PHP still runs the handler of a signal that arrived just before the call.
            pcntl_async_signals(true);
            throw $interruption;
        }
    }

    public function isDeferring(): bool
    {
        return $this->isDeferring;
    }

    /** Runs the pending handlers, which may throw or exit. */
    public function dispatch(): void
    {
        if ($this->isDeferring) {
            pcntl_signal_dispatch();
        }
    }

    /**
     * Runs a callback that may yield to other coroutines. Deferral applies to the whole process, so it
     * is lifted meanwhile, and a handler may throw anywhere in the callback.
     */
    public function allowDuringYield(\Closure $callback): mixed
    {
        if (!$this->isDeferring || !Coroutine::isRunning()) {
            return $callback();
        }
        try {
            pcntl_async_signals(true);
            pcntl_signal_dispatch();
            return $callback();
        } finally {
            pcntl_async_signals(false);
        }
    }

    /** Restores asynchronous delivery and runs the pending handlers. */
    public function resume(): void
    {
        if ($this->isDeferring) {
            $this->isDeferring = false;
            pcntl_async_signals(true);
            pcntl_signal_dispatch();
        }
    }
}
