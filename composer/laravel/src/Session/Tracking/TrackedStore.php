<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Tracking;

use Illuminate\Session\Store;

/**
 * @internal
 *
 * @final only by convention, so that applications can mock it
 */
class TrackedStore extends Store
{
    use TracksUsage;
}
