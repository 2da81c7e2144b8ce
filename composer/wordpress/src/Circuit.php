<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Says whether the calls of a Connection reach the daemon. They do only while it is closed.
 */
enum Circuit
{
    case Closed;

    /** The cache is being selected. db.php can use it during that query. */
    case Selecting;

    /** The daemon has failed, or no cache can be trusted. */
    case Open;

    /** The site's cache is in another store, which only the mark can reach. */
    case OtherStore;
}
