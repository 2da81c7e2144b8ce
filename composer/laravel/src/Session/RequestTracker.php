<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Illuminate\Foundation\Application;
use Illuminate\Routing\Events\RouteMatched;
use Illuminate\Session\Middleware\StartSession;

/**
 * Tracks whether the application is handling an HTTP request. Under a web server it always is. The CLI
 * runs commands, but also the requests of workers and feature tests, and the container has a request
 * in either case.
 *
 * @internal
 */
final class RequestTracker
{
    private bool $isHandlingRequest = false;

    public function __construct(Application $app)
    {
        $beginRequest = function (): void {
            $this->isHandlingRequest = true;
        };
        // The pipeline resolves its middleware for every request, and global middleware precedes routing.
        $app->beforeResolving(StartSession::class, $beginRequest);
        $app->make('events')->listen(RouteMatched::class, $beginRequest);
        $app->terminating(function (): void {
            $this->isHandlingRequest = false;
        });
    }

    public function isHandlingRequest(): bool
    {
        return PHP_SAPI !== 'cli' || $this->isHandlingRequest;
    }
}
