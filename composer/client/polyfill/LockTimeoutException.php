<?php

declare(strict_types=1);

namespace Coatcheck;

/** The lock was still held by someone else when the wait ended. `details` describes the holder. */
class LockTimeoutException extends BusyException
{
}
