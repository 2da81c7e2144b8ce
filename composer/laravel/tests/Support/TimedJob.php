<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests\Support;

use Illuminate\Foundation\Application;
use Illuminate\Queue\Jobs\SyncJob;

/**
 * A job with a timeout of one second. Its maxExceptions makes the worker's timeout handler use the
 * cache.
 */
final class TimedJob extends SyncJob
{
    public function __construct(Application $app, private readonly \Closure $handle, private readonly \Closure $onFailure)
    {
        $payload = ['uuid' => bin2hex(random_bytes(16)), 'job' => self::class, 'timeout' => 1, 'maxTries' => 5, 'maxExceptions' => 1];
        parent::__construct($app, json_encode($payload), 'test', 'default');
    }

    public function fire(): void
    {
        ($this->handle)();
    }

    public function fail($e = null): void
    {
        ($this->onFailure)($e);
    }
}
