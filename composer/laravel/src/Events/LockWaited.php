<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Events;

use Coatcheck\Client\LockWait;

/**
 * Dispatched at the end of a request, command or job for each time that it has waited for its session
 * or for a named lock.
 */
final class LockWaited
{
    public function __construct(public readonly LockWait $wait)
    {
    }
}
