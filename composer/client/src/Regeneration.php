<?php

declare(strict_types=1);

namespace Coatcheck\Client;

/**
 * What happens to a session when it gets a new ID.
 *
 * @internal
 */
enum Regeneration
{
    /** The data is kept under both IDs. */
    case Copy;

    /** The data moves to the new ID, and the old ID is revoked. */
    case Move;

    /** The application cleared the session: the old ID is revoked and the new one starts empty. */
    case Discard;
}
