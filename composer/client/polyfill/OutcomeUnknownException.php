<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * The request may have taken effect: either the key's leader did not respond, or the write was
 * applied but could not be journaled (reason `not_persisted`) and may not survive a restart.
 */
class OutcomeUnknownException extends Exception
{
}
