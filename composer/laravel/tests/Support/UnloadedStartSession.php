<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests\Support;

use Illuminate\Session\Middleware\StartSession;

/**
 * A replacement for StartSession that only RequestTrackerTest may load.
 */
final class UnloadedStartSession extends StartSession
{
}
