<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests;

use Coatcheck\Laravel\Session\RequestTracker;
use Coatcheck\Laravel\Tests\Support\LaravelTestCase;
use Coatcheck\Laravel\Tests\Support\UnloadedStartSession;

final class RequestTrackerTest extends LaravelTestCase
{
    public function testServiceNamesDoNotReachAutoloaders(): void
    {
        $names = [];
        $recordName = static function (string $name) use (&$names): void {
            $names[] = $name;
        };

        spl_autoload_register($recordName);
        $this->app->make('config');
        spl_autoload_unregister($recordName);

        self::assertSame([], $names);
    }

    public function testSingletonSubclassBeginsEveryRequest(): void
    {
        $tracker = new RequestTracker($this->app);
        $this->app->singleton(UnloadedStartSession::class);
        self::assertFalse(class_exists(UnloadedStartSession::class, autoload: false));

        foreach (['first request', 'second request'] as $request) {
            self::assertFalse($tracker->isHandlingRequest(), $request);
            $this->app->make(UnloadedStartSession::class);
            self::assertTrue($tracker->isHandlingRequest(), $request);
            $this->app->terminate();
        }
    }
}
