<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * An option or request parameter is invalid. No request was sent.
 */
final class InvalidArgumentException extends \InvalidArgumentException implements ExceptionInterface
{
}
