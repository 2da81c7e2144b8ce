<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Session;

use Symfony\Component\EventDispatcher\EventSubscriberInterface;
use Symfony\Component\HttpKernel\Event\ResponseEvent;
use Symfony\Component\HttpKernel\KernelEvents;

/**
 * Symfony clears the cookie of an empty session. If the session is empty because a concurrent login
 * has replaced its ID, that would delete the login's cookie, so this listener removes the header.
 */
final class StaleCookieListener implements EventSubscriberInterface
{
    /** The request attribute that tells this listener to preserve the browser's cookie. */
    public const KEEP_COOKIE = '_coatcheck_keep_cookie';

    public static function getSubscribedEvents(): array
    {
        // Runs after Symfony's SessionListener (priority -1000).
        return [KernelEvents::RESPONSE => ['removeSessionCookie', -1001]];
    }

    public function removeSessionCookie(ResponseEvent $event): void
    {
        $request = $event->getRequest();
        if (!$request->attributes->get(self::KEEP_COOKIE, false)) {
            return;
        }
        $headers = $event->getResponse()->headers;
        foreach ($headers->getCookies() as $cookie) {
            if ($cookie->getName() === $request->getSession()->getName()) {
                $headers->removeCookie($cookie->getName(), $cookie->getPath(), $cookie->getDomain());
            }
        }
    }
}
