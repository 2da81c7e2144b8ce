<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

/**
 * Behavior shared by Funnel and Throttle.
 *
 * @internal
 */
trait LimiterTrait
{
    /**
     * Exists for compatibility with the Redis limiters. There is no polling interval to set.
     *
     * @param int $sleep
     */
    public function sleep($sleep): self
    {
        return $this;
    }

    /** Passes a LimiterTimeoutException to the failure callback, or throws it if there is none. */
    private function handleTimeout(?callable $failure): mixed
    {
        $class = class_exists(\Illuminate\Cache\Limiters\LimiterTimeoutException::class)
            ? \Illuminate\Cache\Limiters\LimiterTimeoutException::class
            : \Illuminate\Contracts\Redis\LimiterTimeoutException::class;
        $exception = new $class("Timed out after {$this->timeout}s waiting for limiter [$this->name].");
        return $failure === null ? throw $exception : $failure($exception);
    }
}
