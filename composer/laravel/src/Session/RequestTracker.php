<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\Process;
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
        if (!Process::isCli()) {
            return;
        }
        $beginRequest = function (): void {
            $this->isHandlingRequest = true;
        };
        // The pipeline resolves its middleware for every request, and global middleware precedes routing.
        $app->resolving(StartSession::class, $beginRequest);
        // Only this hook sees an existing singleton. Given a class, it would autoload every service name.
        $app->beforeResolving(static function (mixed $service) use ($beginRequest): void {
            $isLoadedClass = is_string($service) && class_exists($service, autoload: false);
            if ($isLoadedClass && is_a($service, StartSession::class, allow_string: true)) {
                $beginRequest();
            }
        });
        $app->make('events')->listen(RouteMatched::class, $beginRequest);
        $app->terminating(function (): void {
            $this->isHandlingRequest = false;
        });
    }

    public function isHandlingRequest(): bool
    {
        return !Process::isCli() || $this->isHandlingRequest;
    }
}
