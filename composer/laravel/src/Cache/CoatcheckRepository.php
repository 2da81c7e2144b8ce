<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Cache\Repository;

/**
 * The cache repository of a coatcheck store.
 *
 * @final only by convention, so that applications can mock it through Laravel's facade
 */
class CoatcheckRepository extends Repository
{
    use CreatesLimiters;
}
