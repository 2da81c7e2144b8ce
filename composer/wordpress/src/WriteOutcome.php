<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * What has become of a write to a Keyspace, and so what the local cache must do.
 */
enum WriteOutcome
{
    case Stored;

    /** The daemon's entry does not meet the WriteMode's condition. */
    case Declined;

    /** The daemon does not hold the value. The local cache decides, as that of core would. */
    case Local;

    /** Like Local, but the daemon has reported an error, so the call returns false. */
    case Failed;
}
