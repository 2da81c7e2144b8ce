<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests\Support;

/**
 * An enum for use as a key or name.
 */
enum Queue: string
{
    case Mail = 'mail';
}
