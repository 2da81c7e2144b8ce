<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

/**
 * Whether another request has destroyed or replaced a session ID, which determines the cookies that
 * a response may repeat.
 *
 * @internal
 */
enum Staleness
{
    case Current;

    /**
     * The request found no session. It must not repeat the ID, but sends its new CSRF token: the
     * browser still has this ID if the other request's response was lost.
     */
    case ReplacedBeforeArrival;

    /** The request has the old session, so both its ID and its CSRF token are stale. */
    case ReplacedDuringRequest;
}
