<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Tracking;

use Illuminate\Session\EncryptedStore;

/**
 * @internal
 *
 * @final only by convention, so that applications can mock it
 */
class TrackedEncryptedStore extends EncryptedStore
{
    use TracksUsage;
}
