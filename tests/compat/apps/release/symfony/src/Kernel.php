<?php

declare(strict_types=1);

namespace App;

use Symfony\Bundle\FrameworkBundle\Kernel\MicroKernelTrait;
use Symfony\Component\HttpKernel\Kernel as BaseKernel;

/**
 * Loads the configuration from config/, like the kernel of a new project.
 */
final class Kernel extends BaseKernel
{
    use MicroKernelTrait;
}
