<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Tests\Support;

use Illuminate\Session\Middleware\StartSession;

/**
 * An application's replacement for StartSession.
 */
final class CustomStartSession extends StartSession
{
}
