<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tenancy;

use Illuminate\Contracts\Foundation\Application;
use Illuminate\Queue\Events\JobFailed;
use Illuminate\Queue\Events\JobProcessed;
use Illuminate\Queue\Events\JobProcessing;
use Illuminate\Queue\Jobs\SyncJob;
use Illuminate\Queue\Queue;

/**
 * Tells a job the buckets in which its dispatcher took its locks, because it may release them as another tenant.
 *
 * @internal
 */
final class LockOrigins
{
    private const PAYLOAD_KEY = 'coatcheck:locks';

    /** @var array<string, string> by the central keyspace of each store, the bucket of this process's latest lock */
    private array $latest = [];

    /** @var array<int, array<string, string>|null> likewise for each running job's dispatcher, innermost last */
    private array $jobs = [];

    private bool $isHooked = false;

    public function __construct(Application $app)
    {
        $app->resolved('queue') ? $this->hookPayloads() : $app->afterResolving('queue', $this->hookPayloads(...));
        $events = $app->make('events');
        $events->listen(JobProcessing::class, function (JobProcessing $event): void {
            $origins = $event->job->payload()[self::PAYLOAD_KEY] ?? null;
            if (!$event->job instanceof SyncJob) {
                $this->jobs = [];
                $this->latest = $origins ?? []; // for the next job of a chain
            }
            $this->jobs[spl_object_id($event->job)] = $origins;
        });
        $events->listen([JobProcessed::class, JobFailed::class], function (JobProcessed|JobFailed $event): void {
            if ($event instanceof JobProcessed || $event->job instanceof SyncJob) {
                unset($this->jobs[spl_object_id($event->job)]);
            }
        });
    }

    public function add(string $store, string $bucket): void
    {
        $this->latest[$store] = $bucket;
    }

    /**
     * @param \Closure(): list<string> $findFormer supplies them for a job that release 0.2 has queued
     * @return list<string> the buckets in which the running job's locks may be, the likeliest first
     */
    public function find(string $store, \Closure $findFormer): array
    {
        $origins = $this->jobs === [] ? [] : end($this->jobs);
        return $origins === null ? $findFormer() : (array) ($origins[$store] ?? []);
    }

    private function hookPayloads(): void
    {
        if (!$this->isHooked) { // Octane may resolve the queue for each request
            Queue::createPayloadUsing(fn (): array => [self::PAYLOAD_KEY => $this->latest]);
            $this->isHooked = true;
        }
    }
}
