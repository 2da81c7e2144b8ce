<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * Waiting for a lock timed out. getDetails() describes the current holder.
 */
class LockTimeoutException extends BusyException
{
}
