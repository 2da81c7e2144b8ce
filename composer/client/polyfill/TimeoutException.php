<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * The daemon did not respond within the timeout.
 */
class TimeoutException extends Exception
{
}
