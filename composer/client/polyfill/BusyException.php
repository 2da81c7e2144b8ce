<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * Another client still held the lock when the wait timed out.
 */
class BusyException extends Exception
{
}
