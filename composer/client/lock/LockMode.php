<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * Whether a lock admits other holders.
 */
enum LockMode
{
    /** Excludes all other holders, unless the lock is a semaphore. */
    case Exclusive;

    /** A read lock, which other shared holders may also hold. */
    case Shared;
}
