<?php

declare(strict_types=1);

namespace Coatcheck\Laravel;

use Coatcheck\Client\Client;
use Illuminate\Contracts\Foundation\Application;
use Illuminate\Queue\Events\JobExceptionOccurred;
use Illuminate\Queue\Events\JobProcessed;
use Illuminate\Queue\Jobs\SyncJob;

/**
 * Releases leftover locks after each request or job of a long-running worker.
 *
 * @internal
 */
final class WorkerHooks
{
    private const OCTANE_EVENTS = [
        'Laravel\Octane\Events\RequestTerminated',
        'Laravel\Octane\Events\TaskTerminated',
        'Laravel\Octane\Events\TickTerminated',
        'Laravel\Octane\Events\WorkerErrorOccurred',
    ];

    /** Call this after booting, so that the application's listeners still run under their locks. */
    public static function register(Application $app): void
    {
        $events = $app->make('events');
        $events->listen(self::OCTANE_EVENTS, static fn () => Client::endRequest());
        $events->listen(
            [JobProcessed::class, JobExceptionOccurred::class],
            static function (JobProcessed|JobExceptionOccurred $event) use ($app): void {
                // A job that runs inside a request or another job must not release the outer locks.
                if (!$event->job instanceof SyncJob && $app->runningInConsole()) {
                    Client::endRequest();
                }
            },
        );
    }
}
