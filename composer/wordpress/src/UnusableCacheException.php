<?php

declare(strict_types=1);

namespace Coatcheck\WordPress;

/**
 * Thrown when it is unknown which cache belongs to the database, or that cache may be stale. The
 * request continues without a persistent cache.
 */
class UnusableCacheException extends \RuntimeException
{
    public static function because(string $cause): self
    {
        return new self("The persistent cache is not in use, because $cause.");
    }
}
