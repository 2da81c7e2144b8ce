<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * The request or its response exceeds the daemon's size limit.
 */
class TooLargeException extends Exception
{
}
