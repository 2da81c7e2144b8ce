<?php

declare(strict_types=1);

namespace Coatcheck\Laravel;

use Coatcheck\Laravel\Cache\CoatcheckLock;
use Coatcheck\Laravel\Cache\CoatcheckStore;
use Illuminate\Console\Scheduling\CacheEventMutex;
use Illuminate\Console\Scheduling\Event;

/**
 * Prevents scheduled tasks from overlapping.
 *
 * Depending on the version, Laravel's mutex either uses a cache entry, which a flush deletes, or
 * implements exists() by briefly acquiring the lock, which races with other schedulers. This one
 * always uses a lock and inspects it without acquiring it.
 */
final class EventMutex extends CacheEventMutex
{
    /** @throws \Coatcheck\Exception if the request fails */
    public function create(Event $event)
    {
        return $this->lock($event)?->acquire() ?? parent::create($event);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function exists(Event $event)
    {
        return $this->lock($event)?->isLocked() ?? parent::exists($event);
    }

    /** @throws \Coatcheck\Exception if the request fails */
    public function forget(Event $event)
    {
        $lock = $this->lock($event);
        if ($lock === null) {
            parent::forget($event);
        } else {
            $lock->forceRelease();
        }
    }

    /** Returns null when the scheduler uses another store. */
    private function lock(Event $event): ?CoatcheckLock
    {
        $store = $this->cache->store($this->store)->getStore();
        return $store instanceof CoatcheckStore
            ? $store->lock($event->mutexName(), $event->expiresAt * 60)
            : null;
    }
}
