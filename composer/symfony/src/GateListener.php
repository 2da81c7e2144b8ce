<?php

declare(strict_types=1);

namespace Coatcheck\Symfony;

use Coatcheck\Client\Gate;
use Symfony\Component\EventDispatcher\EventSubscriberInterface;
use Symfony\Component\HttpKernel\Event\RequestEvent;
use Symfony\Component\HttpKernel\KernelEvents;

/**
 * Holds each request's gate ticket in a long-running worker. kernel.reset is too late to release
 * it, because it runs only when the worker's next request arrives.
 *
 * @internal
 */
final class GateListener implements EventSubscriberInterface
{
    /** False under php-fpm, where the ticket is claimed before the kernel boots. */
    private bool $claimed = false;

    public static function getSubscribedEvents(): array
    {
        return [
            KernelEvents::REQUEST => ['claimTicket', 4096],
            KernelEvents::TERMINATE => ['releaseTicket', -4096],
        ];
    }

    public function claimTicket(RequestEvent $event): void
    {
        if (!$event->isMainRequest()) {
            return;
        }
        $request = $event->getRequest();
        // Not every runtime copies headers into the server variables.
        $header = ['HTTP_COATCHECK_TICKET' => $request->headers->get('Coatcheck-Ticket')];
        $this->claimed = Gate::claim($header + $request->server->all());
    }

    public function releaseTicket(): void
    {
        if ($this->claimed) {
            Gate::release();
        }
    }
}
