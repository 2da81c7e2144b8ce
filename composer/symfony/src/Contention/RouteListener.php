<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Contention;

use Coatcheck\Client\RequestContext;
use Symfony\Component\HttpKernel\Event\RequestEvent;

/**
 * Names the current route for the contention report.
 *
 * @internal
 */
final class RouteListener
{
    /** Immediately after the router, and so before the firewall opens the session. */
    public const PRIORITY = 31;

    public function __invoke(RequestEvent $event): void
    {
        $route = $event->getRequest()->attributes->get('_route');
        if ($event->isMainRequest() && is_string($route)) {
            $_SERVER[RequestContext::ROUTE_VARIABLE] = $route;
        }
    }
}
