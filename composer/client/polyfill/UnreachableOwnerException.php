<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * The key's leader did not respond, so the outcome is unknown.
 */
class UnreachableOwnerException extends Exception
{
}
