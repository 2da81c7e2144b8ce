<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Client\Tests\Support\Thrown;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Contracts\Queue\Job;
use Illuminate\Queue\QueueManager;
use Illuminate\Queue\SyncQueue;
use Illuminate\Queue\Worker;
use Illuminate\Queue\WorkerOptions;

final class WorkerHooksTest extends LaravelTestCase
{
    public function testQueueWorkerReleasesLocksAfterEachJob(): void
    {
        $leftover = $this->client()->lock("{$this->prefix}job");
        $cacheLock = $this->store()->lock('cache');
        $cacheLock->get();

        // run() throws if the lock around the worker is lost.
        $this->client()->lock("{$this->prefix}worker")->run(function () use ($leftover): void {
            $this->processJob($leftover->acquire(...));
            self::assertFalse($leftover->isHeld());

            Thrown::by(fn () => $this->processJob(static function () use ($leftover): void {
                $leftover->acquire();
                throw new \DomainException();
            }), \DomainException::class);
            self::assertFalse($leftover->isHeld());
        });

        self::assertTrue($cacheLock->release());
    }

    public function testSyncJobDoesNotReleaseCallerLocks(): void
    {
        $lock = $this->client()->lock($this->prefix);
        $lock->acquire();
        $this->app->instance('job', new class {
            public function fire(): void
            {
            }
        });
        $queue = new SyncQueue();
        $queue->setContainer($this->app);

        $queue->push('job');

        self::assertTrue($lock->isHeld());
    }

    /** Debian does not package Octane, so the events are dispatched by name. */
    public function testOctaneEventsReleaseLocks(): void
    {
        $lock = $this->client()->lock($this->prefix);
        foreach (['RequestTerminated', 'TaskTerminated', 'TickTerminated', 'WorkerErrorOccurred'] as $event) {
            $lock->acquire();
            $this->app->make('events')->dispatch("Laravel\\Octane\\Events\\$event");
            self::assertFalse($lock->isHeld(), $event);
        }
    }

    private function processJob(callable $handle): void
    {
        $job = $this->createStub(Job::class);
        $job->method('fire')->willReturnCallback($handle);
        $worker = new Worker(
            new QueueManager($this->app),
            $this->app->make('events'),
            $this->createStub(ExceptionHandler::class),
            static fn () => false,
        );
        $worker->process('test', $job, new WorkerOptions(maxTries: 0));
    }
}
