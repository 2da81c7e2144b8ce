<?php

declare(strict_types=1);

namespace Coatcheck;

/**
 * The marker interface for all coatcheck exceptions.
 */
interface ExceptionInterface extends \Throwable
{
}
