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
    /** Carries the bucket of a background task's mutex to `schedule:finish`, which runs as no tenant. */
    private const BUCKET_VARIABLE = 'COATCHECK_MUTEX_BUCKET';

    /** @var array<string, string> the buckets of the mutexes that this process has created, because a task may switch tenants */
    private array $buckets = [];

    /** @throws \Coatcheck\Exception if the request fails */
    public function create(Event $event)
    {
        $store = $this->cache->store($this->store)->getStore();
        if ($store instanceof CoatcheckStore) {
            $_ENV[self::BUCKET_VARIABLE] = $this->buckets[$event->mutexName()] = $store->schedulerBucket();
        }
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
        $inherited = $event->runInBackground ? getenv(self::BUCKET_VARIABLE) : false;
        $lock = $this->lock($event, $this->buckets[$event->mutexName()] ?? ($inherited ?: null));
        if ($lock === null) {
            parent::forget($event);
        } else {
            $lock->forceRelease();
        }
    }

    /** Returns null when the scheduler uses another store. */
    private function lock(Event $event, ?string $bucket = null): ?CoatcheckLock
    {
        $store = $this->cache->store($this->store)->getStore();
        return $store instanceof CoatcheckStore
            ? new CoatcheckLock($store->client(), $bucket ?? $store->schedulerBucket(), $event->mutexName(), $event->expiresAt * 60)
            : null;
    }
}
