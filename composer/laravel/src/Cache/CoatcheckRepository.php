<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Cache;

use Illuminate\Cache\Repository;

/**
 * The cache repository of a coatcheck store.
 */
final class CoatcheckRepository extends Repository
{
    use CreatesLimiters;
}
