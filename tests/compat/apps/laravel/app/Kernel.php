<?php

declare(strict_types=1);

namespace Shop;

use Illuminate\Foundation\Http\Kernel as HttpKernel;
use Illuminate\Session\Middleware\StartSession;

/**
 * Starts a session for every route in the "web" group.
 */
final class Kernel extends HttpKernel
{
    protected $middlewareGroups = ['web' => [StartSession::class]];
}
