<?php

declare(strict_types=1);

namespace Coatcheck\Client\Psr16;

use Coatcheck\ExceptionInterface;

/**
 * A key or TTL is not valid under PSR-16.
 */
final class InvalidCacheArgumentException extends \InvalidArgumentException implements
    ExceptionInterface,
    \Psr\SimpleCache\InvalidArgumentException
{
}
