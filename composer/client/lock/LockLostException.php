<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * The lock was lost before it was released, so mutual exclusion was not guaranteed.
 */
class LockLostException extends Exception
{
}
