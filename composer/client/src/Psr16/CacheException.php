<?php

declare(strict_types=1);

namespace Coatcheck\Client\Psr16;

use Coatcheck\ExceptionInterface;

/**
 * A PSR-16 operation failed. getPrevious() returns the underlying Coatcheck\Exception.
 */
final class CacheException extends \RuntimeException implements ExceptionInterface, \Psr\SimpleCache\CacheException
{
}
