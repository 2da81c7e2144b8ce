<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Conflict;

/**
 * How two session payloads differ.
 *
 * @internal
 */
enum Difference
{
    case None;

    /** Only in the previous URL or the list of flashed keys. */
    case Navigation;

    /** In anything else, including the CSRF token. */
    case Data;
}
