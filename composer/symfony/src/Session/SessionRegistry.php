<?php

declare(strict_types=1);

namespace Coatcheck\Symfony\Session;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\SessionLabel;
use Coatcheck\Client\UserSessions;
use Symfony\Component\HttpFoundation\RequestStack;

/**
 * Lists and ends a user's sessions, from a request, a console command or a message handler.
 *
 *     $registry->userSessions($user->getUserIdentifier())->endOthers();
 */
final class SessionRegistry
{
    /** @param string $prefix the prefix option of the session handler */
    public function __construct(
        private readonly ClientInterface $client,
        private readonly string $prefix,
        private readonly ?RequestStack $requests = null,
    ) {
    }

    /**
     * Returns the sessions of a user. The current session is that of the main request, if any, and
     * is not started.
     *
     * @param string|int $identifier the user identifier, or the value of the label_key attribute
     *
     * @throws \ValueError if the identifier is empty or zero
     */
    public function userSessions(string|int $identifier): UserSessions
    {
        $request = $this->requests?->getMainRequest();
        $currentId = $request?->hasSession() ? $request->getSession()->getId() : '';
        return new UserSessions($this->client, $this->prefix, SessionLabel::of($identifier), $currentId);
    }
}
