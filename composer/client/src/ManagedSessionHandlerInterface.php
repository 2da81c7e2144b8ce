<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * What a migration needs from the session handlers for plain PHP, Laravel and Symfony.
 *
 * @internal
 */
interface ManagedSessionHandlerInterface extends \SessionHandlerInterface
{
    /**
     * Reports whether strict mode accepts the ID.
     *
     * @throws \Coatcheck\Exception if the request fails
     */
    public function validateId(string $id): bool;

    /** Returns the state of a session that the handler has tried to read. It sends no request. */
    public function findSession(string $id): ?ManagedSession;
}
