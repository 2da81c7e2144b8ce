<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\ClientInterface;
use Coatcheck\Client\SessionHandle;
use Coatcheck\Exception as CoatcheckException;

/**
 * Tells the requests that wait for a session's lock that its holder has moved on to a new ID.
 * migrate(false) leaves the old session unchanged, so they cannot tell from the session itself.
 *
 * @internal
 */
final class ReplacedIds
{
    private const BUCKET = 'laravel-replaced-sessions';

    /** @param float $waitSeconds the lock timeout, after which no waiter is left to tell */
    public function __construct(private readonly ClientInterface $client, private readonly float $waitSeconds)
    {
    }

    /** @throws CoatcheckException if the request fails */
    public function add(#[\SensitiveParameter] string $id): void
    {
        $this->client->bucket(self::BUCKET)->set(SessionHandle::of($id), '', max(1.0, $this->waitSeconds));
    }

    /** @throws CoatcheckException if the request fails */
    public function contains(#[\SensitiveParameter] string $id): bool
    {
        return $this->client->bucket(self::BUCKET)->exists(SessionHandle::of($id)) > 0;
    }
}
