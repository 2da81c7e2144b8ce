<?php

declare(strict_types=1);

namespace Coatcheck;

/** The lock ended before its holder released it, so the work under it was not exclusive. */
class LockLostException extends Exception
{
}
