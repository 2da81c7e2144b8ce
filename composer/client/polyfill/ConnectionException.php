<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * The connection to the daemon failed, or was lost before the response arrived.
 */
class ConnectionException extends Exception
{
}
