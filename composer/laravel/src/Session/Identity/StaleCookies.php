<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Identity;

use Symfony\Component\HttpFoundation\Response;

/**
 * Laravel repeats the session cookie and the CSRF token in every response, which would undo a
 * concurrent login. They are removed only if one is known to be stale, because in any other case the
 * browser may need the new token or the later expiry.
 *
 * @internal
 */
final class StaleCookies
{
    /** @var array<string, bool> by ID, whether a concurrent request has destroyed it, or replaced it or its token */
    private array $isStale = [];

    public function mark(#[\SensitiveParameter] string $id, bool $isStale = true): void
    {
        $this->isStale[$id] = $isStale;
    }

    public function clear(): void
    {
        $this->isStale = [];
    }

    public function removeFrom(Response $response, string $sessionCookie, #[\SensitiveParameter] string $id): void
    {
        if (!($this->isStale[$id] ?? false)) {
            return;
        }
        foreach ($response->headers->getCookies() as $cookie) {
            if (in_array($cookie->getName(), [$sessionCookie, 'XSRF-TOKEN'], true)) {
                $response->headers->removeCookie($cookie->getName(), $cookie->getPath(), $cookie->getDomain());
            }
        }
    }
}
