<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

/**
 * The common part of the limiters.
 *
 * @internal
 */
trait Limiter
{
    /**
     * Has no effect, because nothing polls.
     *
     * @param int $sleep
     */
    public function sleep($sleep): self
    {
        return $this;
    }

    /** Ends as Laravel's limiters do when there was no place in time. */
    private function fail(?callable $failure): mixed
    {
        $class = class_exists(\Illuminate\Cache\Limiters\LimiterTimeoutException::class)
            ? \Illuminate\Cache\Limiters\LimiterTimeoutException::class
            : \Illuminate\Contracts\Redis\LimiterTimeoutException::class;
        $exception = new $class("$this->name was not free within $this->timeout s");
        return $failure === null ? throw $exception : $failure($exception);
    }
}
