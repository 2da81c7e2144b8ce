<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Contracts\Cache\CanFlushLocks;

// CanFlushLocks was added in Laravel 13. Declare an equivalent for older versions.
if (interface_exists(CanFlushLocks::class)) {
    class_alias(CanFlushLocks::class, FlushesLocks::class);
} else {
    interface FlushesLocks
    {
        /**
         * Releases all locks of the store.
         *
         * @throws \Coatcheck\Exception if the request fails
         */
        public function flushLocks(): bool;

        /** Checks whether locks can be flushed independently of cached values. */
        public function hasSeparateLockStore(): bool;
    }
}
