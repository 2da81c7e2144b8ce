<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * The request or the response is malformed.
 */
class ProtocolException extends Exception
{
}
