<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * A request's relation to the lock of a session.
 *
 * @internal
 */
enum SessionLockState
{
    /** The session is unread, or was read in a mode that does not lock. */
    case NotNeeded;

    /** The wait timed out, and the request continues without the lock. */
    case Denied;

    /** The lock was granted, or the outcome is unknown. Either way, it must be released. */
    case Held;

    /** The request has given the lock up. */
    case Released;

    /** The lock ended with a failed write, so the request's changes may be stale. */
    case Lost;
}
