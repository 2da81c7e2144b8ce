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
use PHPUnit\Framework\Attributes\DataProvider;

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

    /**
     * Debian does not package Octane. These are the events that Octane 2.3 was seen to dispatch on
     * FrankenPHP, RoadRunner and Swoole. Only Swoole has tasks and ticks.
     *
     * @return array<string, array{list<string>, string}> an operation's earlier events, and its last
     */
    public static function octaneOperations(): array
    {
        return [
            'request, even if its controller throws' => [['RequestReceived', 'RequestHandled'], 'RequestTerminated'],
            'stream or termination throws' => [['RequestReceived', 'RequestHandled'], 'WorkerErrorOccurred'],
            'task' => [['TaskReceived'], 'TaskTerminated'],
            'task throws' => [['TaskReceived'], 'WorkerErrorOccurred'],
            'tick' => [['TickReceived'], 'TickTerminated'],
        ];
    }

    /**
     * A streamed response runs after RequestHandled, and may still need its locks.
     *
     * @param list<string> $earlierEvents
     *
     * @dataProvider octaneOperations
     */
    #[DataProvider('octaneOperations')]
    public function testOnlyLastOctaneEventReleasesLocks(array $earlierEvents, string $lastEvent): void
    {
        $lock = $this->client()->lock($this->prefix);
        $lock->acquire();
        $cacheLock = $this->store()->lock('cache');
        $cacheLock->get();

        foreach ($earlierEvents as $event) {
            $this->dispatchOctaneEvent($event);
            self::assertTrue($lock->isHeld(), $event);
        }
        $this->dispatchOctaneEvent($lastEvent);

        self::assertFalse($lock->isHeld());
        self::assertTrue($cacheLock->release());
    }

    private function dispatchOctaneEvent(string $name): void
    {
        $this->app->make('events')->dispatch("Laravel\\Octane\\Events\\$name");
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
